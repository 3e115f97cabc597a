# An agent that only calls others. Its volume keeps its address, membership and messages.
# docs/guides/kubernetes.md fills in the variables.
apiVersion: v1
kind: ServiceAccount
metadata: {name: planner}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: planner}
spec:
  serviceName: planner
  selector: {matchLabels: {app: planner}}
  template:
    metadata:
      labels: {app: planner}
    spec:
      serviceAccountName: planner
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 40
      securityContext:
        # For both containers: the gateway and the socket accept only the sidecar's user.
        runAsUser: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
        fsGroup: 65532
        # Otherwise every mount makes the key readable by the group, and Homing refuses it.
        fsGroupChangePolicy: OnRootMismatch
      initContainers:
        - name: homing
          image: ${IMAGE}
          restartPolicy: Always
          env:
            - {name: HOMING_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: HOMING_JOIN, value: "${JOIN}"}
            - {name: HOMING_OIDC_TOKEN_FILE, value: /run/oidc/token}
            - {name: HOMING_METRICS_LISTEN, value: "[::]:7401"}
          ports: [{name: metrics, containerPort: 7401}]
          startupProbe:
            exec: {command: [homing, wait, online, --timeout, 5s]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 150
          livenessProbe:
            exec: {command: [homing, daemon, status, --check]}
            periodSeconds: 30
            timeoutSeconds: 20
          resources: {requests: {cpu: 20m, memory: 64Mi}}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: homing, mountPath: /var/lib/homing}
            - {name: oidc, mountPath: /run/oidc, readOnly: true}
      containers:
        - name: app
          image: ${APP_IMAGE}
          # For the SDKs and the command line. The gateway needs neither of these.
          env: [{name: HOMING_HOME, value: /var/lib/homing}]
          volumeMounts: [{name: homing, mountPath: /var/lib/homing}]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
        - name: oidc
          projected:
            sources:
              - serviceAccountToken: {path: token, audience: "${AUDIENCE}", expirationSeconds: 600}
  volumeClaimTemplates:
    - metadata: {name: homing}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
