{{/* Each template here takes a dict with the chart's context as `top`, and `role`: relay or registry. */}}

{{/* The length leaves room for the suffixes of a StatefulSet's pods and revisions. */}}
{{- define "homing.name" -}}
{{ .top.Release.Name | trunc 42 | trimSuffix "-" }}-{{ .role }}
{{- end }}

{{- define "homing.selector" -}}
app.kubernetes.io/name: homing
app.kubernetes.io/instance: {{ .top.Release.Name | quote }}
app.kubernetes.io/component: {{ .role }}
{{- end }}

{{- define "homing.metadata" -}}
name: {{ .name | default (include "homing.name" .) }}
namespace: {{ .top.Release.Namespace | quote }}
labels:
  {{- include "homing.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .top.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .top.Release.Service }}
{{- end }}

{{/* A StatefulSet's fields, up to its pod's containers. */}}
{{- define "homing.statefulSet" -}}
{{- $values := index .top.Values .role -}}
replicas: {{ $values.replicas }}
serviceName: {{ include "homing.name" . }}
# Pods start together, but an update still replaces one at a time.
podManagementPolicy: Parallel
# Gives agents the time to return to one pod before the next stops.
minReadySeconds: 10
selector:
  matchLabels:
    {{- include "homing.selector" . | nindent 4 }}
volumeClaimTemplates:
  - metadata: {name: home}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with $values.storage.className }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources: {requests: {storage: {{ quote $values.storage.size }}}}
template:
  metadata:
    labels:
      {{- include "homing.selector" . | nindent 6 }}
    annotations: {{ toJson $values.podAnnotations }}
  spec:
    automountServiceAccountToken: false
    # A Service named homing-* would otherwise add variables that look like settings.
    enableServiceLinks: false
    terminationGracePeriodSeconds: 35
    imagePullSecrets: {{ toJson .top.Values.image.pullSecrets }}
    nodeSelector: {{ toJson $values.nodeSelector }}
    tolerations: {{ toJson $values.tolerations }}
    {{- with $values.priorityClassName }}
    priorityClassName: {{ quote . }}
    {{- end }}
    topologySpreadConstraints:
      {{- range $key := list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
      - topologyKey: {{ $key }}
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            {{- include "homing.selector" $ | nindent 12 }}
      {{- end }}
    securityContext:
      runAsNonRoot: true
      runAsUser: 65532
      runAsGroup: 65532
      fsGroup: 65532
      # Otherwise every mount makes the keys readable by the group, and Homing refuses them.
      fsGroupChangePolicy: OnRootMismatch
      seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "homing.container" -}}
{{- $image := .top.Values.image -}}
{{- $repository := required "set image.repository to where you pushed Homing's image" $image.repository -}}
image: {{ printf "%s:%s" $repository ($image.tag | default .top.Chart.AppVersion) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{ toJson (index .top.Values .role).resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "homing.env" -}}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- name: POD_INDEX
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
- {name: HOMING_GATEWAY_ENABLED, value: "false"}
{{- if .top.Values.metrics.enabled }}
- {name: HOMING_METRICS_LISTEN, value: "[::]:7401"}
{{- end }}
{{- end }}

{{- define "homing.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "homing.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "homing.selector" . | nindent 6 }}
{{- end }}
