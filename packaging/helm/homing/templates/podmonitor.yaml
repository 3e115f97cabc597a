{{- if and .Values.metrics.enabled .Values.metrics.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- $metadata := include "homing.metadata" (dict "top" . "role" "metrics") | fromYaml }}
  {{- $labels := dict "labels" (.Values.metrics.podMonitorLabels | default dict) }}
  {{- mergeOverwrite $metadata $labels | toYaml | nindent 2 }}
spec:
  # The alert rules expect the job `homing`.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/name: homing
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
  podMetricsEndpoints:
    - port: metrics
    - port: http
{{- end }}
