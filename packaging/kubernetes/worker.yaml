# Replicas that serve port 8080 as `web` on tag:worker. Each pod is a new, ephemeral member.
# docs/guides/kubernetes.md fills in the variables.
apiVersion: v1
kind: ServiceAccount
metadata: {name: worker}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  replicas: 3
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}
  # The sidecar can take 5 s to notice that the application has started.
  minReadySeconds: 10
  selector: {matchLabels: {app: worker}}
  template:
    metadata:
      labels: {app: worker}
    spec:
      serviceAccountName: worker
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 40
      securityContext:
        # For both containers: the gateway accepts only the sidecar's user.
        runAsUser: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: homing
          image: ${IMAGE}
          restartPolicy: Always
          env:
            - {name: HOMING_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: HOMING_JOIN, value: "${JOIN}"}
            - {name: HOMING_OIDC_TOKEN_FILE, value: /run/oidc/token}
            - {name: HOMING_EPHEMERAL, value: "true"}
            - {name: HOMING_EXPOSE, value: web=8080}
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
          # A sidecar gets SIGTERM only after the application has exited, but this runs at once.
          lifecycle: {preStop: {exec: {command: [homing, drain]}}}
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
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
          # Keeps serving while the sidecar drains.
          lifecycle: {preStop: {sleep: {seconds: 10}}}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
        - {name: homing, emptyDir: {}}
        - name: oidc
          projected:
            sources:
              - serviceAccountToken: {path: token, audience: "${AUDIENCE}", expirationSeconds: 600}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: worker}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: worker}}
