# Run with: promtool test rules alerts_test.yml
# Each case has one series that must alert at a, and others that must not.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="homing",instance="a"}'
        values: 0x20
      - series: 'up{job="other",instance="b"}'
        values: 0x20
      - series: 'up{job="homing",instance="c"}'
        values: 1x20
    alert_rule_test:
      - alertname: HomingDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, job: homing, severity: critical}
            exp_annotations:
              summary: a does not answer scrapes
              description: Run homing doctor on that host.
  - interval: 1m
    input_series:
      - series: 'homing_online{instance="a"}'
        values: 0x20
      - series: 'homing_online{instance="b"}'
        values: 1x7 0x20
    alert_rule_test:
      - alertname: HomingUnreachable
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, severity: critical}
            exp_annotations:
              summary: Peers cannot reach a
              description: Run homing netcheck on that host.
  - interval: 1m
    input_series:
      - series: 'homing_health_active{instance="a",code="disk_full",severity="error"}'
        values: 1x20
      - series: 'homing_health_active{instance="a",code="key_not_backed_up",severity="info"}'
        values: 1x20
    alert_rule_test:
      - alertname: HomingHealthError
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, code: disk_full, severity: critical}
            exp_annotations:
              summary: a reports disk_full
              description: Run homing status on that host for the cause and the next step.
  - interval: 1m
    input_series:
      - series: 'homing_health_active{instance="a",code="udp_blocked",severity="warning"}'
        values: 1x20
      - series: 'homing_health_active{instance="a",code="no_relay",severity="info"}'
        values: 1x20
    alert_rule_test:
      - alertname: HomingHealthWarning
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, code: udp_blocked, severity: warning}
            exp_annotations:
              summary: a reports udp_blocked
              description: Run homing status on that host for the cause and the next step.
  - interval: 1m
    input_series:
      - series: 'homing_call_outcomes_total{instance="a",direction="in",outcome="denied"}'
        values: 0x5 3x14
      - series: 'homing_call_outcomes_total{instance="b",direction="in",outcome="denied"}'
        values: 3x20
    alert_rule_test:
      - alertname: HomingCallsDenied
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, direction: in, outcome: denied, severity: warning}
            exp_annotations:
              summary: Calls (in) are denied at a
              description: Run homing calls --denied on that host for the callers and rules.
  - interval: 1m
    input_series:
      - series: 'homing_call_outcomes_total{instance="a",direction="in",outcome="limited"}'
        values: 0+9x20
      - series: 'homing_call_outcomes_total{instance="b",direction="in",outcome="limited"}'
        values: 0x8 50x11
    alert_rule_test:
      - alertname: HomingCallsLimited
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, direction: in, outcome: limited, severity: warning}
            exp_annotations:
              summary: Callers of a keep exceeding a limit
              description: Run homing calls --denied on that host for the callers and rules.
  - interval: 1m
    input_series:
      - series: 'homing_calls_total{instance="a",service="web",outcome="ok"}'
        values: 0+10x20
      - series: 'homing_calls_total{instance="a",service="web",outcome="failed"}'
        values: 0+5x20
      - series: 'homing_calls_total{instance="a",service="db",outcome="ok"}'
        values: 0+100x20
      - series: 'homing_calls_total{instance="a",service="db",outcome="failed"}'
        values: 0+5x20
      - series: 'homing_calls_total{instance="a",service="rare",outcome="ok"}'
        values: 0+0x20
      - series: 'homing_calls_total{instance="a",service="rare",outcome="failed"}'
        values: 0+0.2x20
    alert_rule_test:
      - alertname: HomingCallsFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, service: web, severity: warning}
            exp_annotations:
              summary: Over 10% of calls to web fail at a
              description: Run homing calls --service web on that host.
  - interval: 1m
    input_series:
      - series: 'homing_calls_dropped_total{instance="a"}'
        values: 0x5 9x14
      - series: 'homing_calls_dropped_total{instance="b"}'
        values: 0x20
    alert_rule_test:
      - alertname: HomingCallsDropped
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, severity: warning}
            exp_annotations:
              summary: The call log of a is incomplete
              description: Check the disk and the processor load of that host.
  - interval: 1m
    input_series:
      - series: 'homing_fleet_members{instance="a",fleet="research"}'
        values: 12x20
      - series: 'homing_fleet_members_online{instance="a",fleet="research"}'
        values: 5x20
      - series: 'homing_fleet_members{instance="a",fleet="ci"}'
        values: 12x20
      - series: 'homing_fleet_members_online{instance="a",fleet="ci"}'
        values: 10x20
    alert_rule_test:
      - alertname: HomingMembersOffline
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, fleet: research, severity: warning}
            exp_annotations:
              summary: Most members of research are offline
              description: Run homing fleet members to see which.
  - interval: 1m
    input_series:
      - series: 'homing_fleet_members_end_timestamp_seconds{instance="a",fleet="research",invitation="1f"}'
        values: 86400x20
      - series: 'homing_fleet_members_end_timestamp_seconds{instance="a",fleet="research",invitation="2e"}'
        values: 2592000x20
      - series: 'homing_fleet_members_end_timestamp_seconds{instance="a",fleet="research",invitation="3d"}'
        values: 60x20
    alert_rule_test:
      - alertname: HomingMembersEnding
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, fleet: research, invitation: 1f, severity: warning}
            exp_annotations:
              summary: Members of research expire within three days
              description: If they should stay, run homing fleet extend 1f.
  - interval: 1m
    input_series:
      - series: 'homing_grant_end_timestamp_seconds{instance="a",peer="b6"}'
        values: 3600x20
      - series: 'homing_grant_end_timestamp_seconds{instance="a",peer="c7"}'
        values: 777600x20
    alert_rule_test:
      - alertname: HomingGrantEnding
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, peer: b6, severity: info}
            exp_annotations:
              summary: Trust between a and b6 ends within a day
              description: Run homing trust show b6 on that host.
  - interval: 1m
    input_series:
      - series: 'homing_relay_certificate_end_timestamp_seconds{instance="a"}'
        values: 86400x20
      - series: 'homing_relay_certificate_end_timestamp_seconds{instance="b"}'
        values: 5184000x20
    alert_rule_test:
      - alertname: HomingCertificateEnding
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, severity: warning}
            exp_annotations:
              summary: The certificate of a expires within a week
              description: Replace the files in relay.cert and relay.key. No restart is needed.
  - interval: 1m
    input_series:
      - series: 'homing_attestation_peers{instance="a",verdict="rejected"}'
        values: 1x20
      - series: 'homing_attestation_peers{instance="b",verdict="rejected"}'
        values: 0x20
    alert_rule_test:
      - alertname: HomingAttestationRejected
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, verdict: rejected, severity: warning}
            exp_annotations:
              summary: Peers of a have failed attestation
              description: Run homing attest status on that host.
  - interval: 1m
    input_series:
      - series: 'homing_trust_requests_pending{instance="a"}'
        values: 2x20
      - series: 'homing_trust_requests_pending{instance="b"}'
        values: 0x20
    alert_rule_test:
      - alertname: HomingRequestsPending
        eval_time: 12m
        exp_alerts:
          - exp_labels: {instance: a, severity: info}
            exp_annotations:
              summary: Handshakes wait for an answer at a
              description: Run homing pending on that host.
