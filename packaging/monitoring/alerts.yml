# Alert rules for Homing daemons; see docs/guides/monitoring.md. HomingDown expects the job "homing".
groups:
  - name: homing
    rules:
      - alert: HomingDown
        expr: up{job="homing"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes"
          description: "Run homing doctor on that host."
      - alert: HomingUnreachable
        expr: homing_online == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Peers cannot reach {{ $labels.instance }}"
          description: "Run homing netcheck on that host."
      - alert: HomingHealthError
        expr: homing_health_active{severity="error"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}"
          description: "Run homing status on that host for the cause and the next step."
      - alert: HomingHealthWarning
        expr: homing_health_active{severity="warning"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}"
          description: "Run homing status on that host for the cause and the next step."
      - alert: HomingCallsDenied
        expr: increase(homing_call_outcomes_total{outcome="denied"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Calls ({{ $labels.direction }}) are denied at {{ $labels.instance }}"
          description: "Run homing calls --denied on that host for the callers and rules."
      - alert: HomingCallsLimited
        expr: increase(homing_call_outcomes_total{direction="in",outcome="limited"}[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Callers of {{ $labels.instance }} keep exceeding a limit"
          description: "Run homing calls --denied on that host for the callers and rules."
      - alert: HomingCallsFailing
        expr: |
          sum without (outcome) (rate(homing_calls_total{outcome="failed"}[5m]))
            / sum without (outcome) (rate(homing_calls_total{outcome=~"ok|failed"}[5m])) > 0.1
          and sum without (outcome) (increase(homing_calls_total{outcome="failed"}[5m])) >= 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Over 10% of calls to {{ $labels.service }} fail at {{ $labels.instance }}"
          description: "Run homing calls --service {{ $labels.service }} on that host."
      - alert: HomingCallsDropped
        expr: increase(homing_calls_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The call log of {{ $labels.instance }} is incomplete"
          description: "Check the disk and the processor load of that host."
      - alert: HomingMembersOffline
        expr: homing_fleet_members_online / homing_fleet_members < 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Most members of {{ $labels.fleet }} are offline"
          description: "Run homing fleet members to see which."
      - alert: HomingMembersEnding
        expr: 0 < homing_fleet_members_end_timestamp_seconds - time() < 3 * 86400
        labels: {severity: warning}
        annotations:
          summary: "Members of {{ $labels.fleet }} expire within three days"
          description: "If they should stay, run homing fleet extend {{ $labels.invitation }}."
      - alert: HomingGrantEnding
        expr: 0 < homing_grant_end_timestamp_seconds - time() < 86400
        labels: {severity: info}
        annotations:
          summary: "Trust between {{ $labels.instance }} and {{ $labels.peer }} ends within a day"
          description: "Run homing trust show {{ $labels.peer }} on that host."
      - alert: HomingCertificateEnding
        expr: homing_relay_certificate_end_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within a week"
          description: "Replace the files in relay.cert and relay.key. No restart is needed."
      - alert: HomingAttestationRejected
        expr: homing_attestation_peers{verdict="rejected"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Peers of {{ $labels.instance }} have failed attestation"
          description: "Run homing attest status on that host."
      - alert: HomingRequestsPending
        expr: homing_trust_requests_pending > 0
        for: 10m
        labels: {severity: info}
        annotations:
          summary: "Handshakes wait for an answer at {{ $labels.instance }}"
          description: "Run homing pending on that host."
