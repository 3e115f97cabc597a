{{- $registry := .Values.registry }}
{{- if $registry.enabled }}
{{- $role := dict "top" . "role" "registry" }}
{{- $name := include "homing.name" $role }}
{{- $inCluster := printf "http://%s.%s.svc.%s:%d"
      $name .Release.Namespace .Values.clusterDomain (int $registry.service.port) }}
{{- if gt (int $registry.replicas) 1 }}
{{- $_ := required "several registries must share PostgreSQL: set registry.databaseSecret" $registry.databaseSecret }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "homing.metadata" $role | nindent 2 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "homing.metadata" $role | nindent 2 }}
spec:
  {{- include "homing.statefulSet" $role | nindent 2 }}
      serviceAccountName: {{ $name }}
      containers:
        - name: homing
          {{- include "homing.container" $role | nindent 10 }}
          env:
            {{- include "homing.env" $role | nindent 12 }}
            - {name: HOMING_NAME, value: $(POD_NAME)}
            - {name: HOMING_REGISTRY_ENABLED, value: "true"}
            - {name: HOMING_REGISTRY_LISTEN, value: "[::]:7400"}
            - {name: HOMING_REGISTRY_PUBLIC_URL, value: {{ $registry.publicUrl | default $inCluster | quote }}}
            {{- /* Unless it says otherwise, a registry that only the cluster reaches lists its fleet. */}}
            {{- $isInternal := and (eq $registry.service.type "ClusterIP") (not $registry.publicUrl) }}
            {{- with $registry.publish | default (ternary "*" "none" $isInternal) }}
            {{- if ne . "none" }}
            - {name: HOMING_REGISTRY_PUBLISH, value: {{ quote . }}}
            {{- end }}
            {{- end }}
            {{- with $registry.databaseSecret }}
            - {name: HOMING_REGISTRY_DATABASE, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: url}}}
            {{- end }}
            {{- with $registry.join }}
            - {name: HOMING_JOIN, value: {{ quote . }}}
            - {name: HOMING_OIDC_TOKEN_FILE, value: /run/oidc/token}
            {{- end }}
            {{- range $registry.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: http, containerPort: 7400}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: 7401}
            {{- end }}
          startupProbe:
            httpGet: {port: http, path: /healthz/live}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          readinessProbe:
            httpGet: {port: http, path: /healthz/ready}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {port: http, path: /healthz/live}
            periodSeconds: 30
            timeoutSeconds: 20
          # Serves until the Service has stopped sending it requests.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          volumeMounts:
            - {name: home, mountPath: /var/lib/homing}
            # SQLite sorts large results in temporary files.
            - {name: tmp, mountPath: /tmp}
            {{- if $registry.join }}
            - {name: oidc, mountPath: /run/oidc, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $registry.join }}
        - name: oidc
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: {{ required "registry.join needs registry.audience" $registry.audience | quote }}
                  expirationSeconds: 600
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "homing.metadata" $role | nindent 2 }}
  annotations: {{ toJson $registry.service.annotations }}
spec:
  type: {{ $registry.service.type }}
  selector:
    {{- include "homing.selector" $role | nindent 4 }}
  ports:
    - {name: http, port: {{ $registry.service.port }}, targetPort: http}
---
{{ include "homing.disruptionBudget" $role }}
{{- end }}
