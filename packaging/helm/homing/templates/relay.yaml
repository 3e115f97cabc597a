{{- $relay := .Values.relay }}
{{- if $relay.replicas }}
{{- $role := dict "top" . "role" "relay" }}
{{- $name := include "homing.name" $role }}
{{- $inCluster := printf "https://$(POD_NAME).%s.svc.%s:%d"
      .Release.Namespace .Values.clusterDomain (int $relay.service.port) }}
{{- $url := $relay.publicUrl | default $inCluster }}
{{- if and (gt (int $relay.replicas) 1) (not (regexMatch "\\$\\(POD_(NAME|INDEX)\\)" $url)) }}
{{- fail
      "each relay needs its own URL: put $(POD_NAME) or $(POD_INDEX) in relay.publicUrl, or set relay.replicas to 1" }}
{{- end }}
{{- if eq $relay.service.type "LoadBalancer" }}
{{- $_ := required "a LoadBalancer needs relay.publicUrl" $relay.publicUrl }}
{{- $_ := required "anyone could use these relays: set fleet.id, or HOMING_RELAY_ACCESS in relay.env"
      (or .Values.fleet.id (contains "HOMING_RELAY_ACCESS" (toJson $relay.env) | ternary "set" "")) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "homing.metadata" $role | nindent 2 }}
spec:
  {{- include "homing.statefulSet" $role | nindent 2 }}
      {{- if .Values.fleet.keySecret }}
      initContainers:
        - name: import-key
          {{- include "homing.container" $role | nindent 10 }}
          args: [fleet, import, /run/delegate/key]
          volumeMounts:
            - {name: home, mountPath: /var/lib/homing}
            - {name: keyring, mountPath: /var/lib/homing/fleets}
            - {name: delegate, mountPath: /run/delegate, readOnly: true}
      {{- end }}
      containers:
        - name: homing
          {{- include "homing.container" $role | nindent 10 }}
          # Unlike `relay serve`, the image's `daemon run` logs to standard error.
          env:
            {{- include "homing.env" $role | nindent 12 }}
            - {name: HOMING_RELAY_ENABLED, value: "true"}
            - {name: HOMING_RELAY_PUBLIC_URL, value: {{ quote $url }}}
            {{- with .Values.fleet.id }}
            - {name: HOMING_RELAY_FLEETS, value: {{ quote . }}}
            {{- end }}
            {{- if $relay.tlsSecret }}
            - {name: HOMING_RELAY_CERT, value: /run/tls/tls.crt}
            - {name: HOMING_RELAY_KEY, value: /run/tls/tls.key}
            {{- end }}
            {{- range $relay.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: https, containerPort: 3340}
            - {name: discovery, containerPort: 7842, protocol: UDP}
            - {name: discovery-2, containerPort: 7843, protocol: UDP}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: 7401}
            {{- end }}
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: /ping}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          # An overloaded relay refuses new connections on purpose, so this does not use its port.
          livenessProbe:
            exec: {command: [homing, daemon, status, --check]}
            periodSeconds: 30
            timeoutSeconds: 20
          volumeMounts:
            - {name: home, mountPath: /var/lib/homing}
            {{- if .Values.fleet.keySecret }}
            - {name: keyring, mountPath: /var/lib/homing/fleets}
            {{- end }}
            {{- if $relay.tlsSecret }}
            - {name: tls, mountPath: /run/tls, readOnly: true}
            {{- end }}
      volumes:
        {{- with .Values.fleet.keySecret }}
        # The key stays off the volume and its snapshots, and a new pod takes the Secret's current one.
        - {name: keyring, emptyDir: {medium: Memory}}
        - {name: delegate, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- with $relay.tlsSecret }}
        - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
{{- /* Two agents meet only if they reach the same process, so each relay has a Service of its own. */}}
{{- range $index := until (int $relay.replicas) }}
{{- $pod := printf "%s-%d" $name $index }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "homing.metadata" (dict "top" $ "role" "relay" "name" $pod) | nindent 2 }}
  annotations: {{ toJson $relay.service.annotations
    | replace "$(POD_NAME)" $pod | replace "$(POD_INDEX)" (toString $index) }}
spec:
  type: {{ $relay.service.type }}
  {{- if eq $relay.service.type "LoadBalancer" }}
  # Address discovery reports the source address, which this policy preserves.
  externalTrafficPolicy: Local
  {{- end }}
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - {name: https, port: {{ $relay.service.port }}, targetPort: https}
    {{- if $relay.service.discovery }}
    - {name: discovery, port: 7842, protocol: UDP}
    - {name: discovery-2, port: 7843, protocol: UDP}
    {{- end }}
{{- end }}
---
{{ include "homing.disruptionBudget" $role }}
{{- end }}
