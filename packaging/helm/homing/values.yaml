# docs/guides/kubernetes.md explains how these fit together.

image:
  # Required: where you pushed the image.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

clusterDomain: cluster.local

fleet:
  # From `homing fleet show -o name`. Only its members may use the relays. Empty: anyone may.
  id: ""
  # A Secret whose entry `key` is a file from `homing fleet delegate`. With it, the relays admit
  # pods and confirm members.
  keySecret: ""

relay:
  # Each has its own volume, Service and URL. 0: no relay.
  replicas: 2
  # The URL that agents use, in which $(POD_NAME) or $(POD_INDEX) tells the relays apart.
  # Default: the name of each relay's Service, which works only inside the cluster.
  publicUrl: ""
  # A Secret of type kubernetes.io/tls for all the relays' names, from an authority that the agents
  # trust. Default: each relay keeps a self-signed certificate on its volume, and its URL has a pin.
  tlsSecret: ""
  service:
    # ClusterIP or LoadBalancer.
    type: ClusterIP
    port: 3340
    # UDP 7842 and 7843. Turn it off for a balancer that cannot mix TCP and UDP.
    discovery: true
    # $(POD_NAME) and $(POD_INDEX) are replaced here too.
    annotations: {}
  storage:
    size: 1Gi
    # Default: the cluster's default class.
    className: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  # Further variables, in the form of a container's `env`. See docs/reference/settings.md.
  env: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

registry:
  enabled: false
  # More than one needs databaseSecret.
  replicas: 1
  # A Secret whose entry `url` is a postgres:// URL. Default: SQLite on the volume.
  databaseSecret: ""
  # Default: the name of the registry's Service.
  publicUrl: ""
  # Both from `homing fleet trust-issuer`, to make the registry a member that lists the fleet.
  join: ""
  audience: ""
  # The members that its HTTP clients see: "*", "none", or a list such as "tag:shop,tag:docs".
  # Default: "*" for a ClusterIP Service without publicUrl, and otherwise "none".
  publish: ""
  service:
    type: ClusterIP
    port: 7400
    annotations: {}
  storage:
    size: 2Gi
    className: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  env: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

metrics:
  # Serves /metrics on the pods' port `metrics`, without authentication. No Service exposes it.
  enabled: true
  # Creates a PodMonitor, which needs the Prometheus Operator.
  podMonitor: false
  # Further labels for it. By default, kube-prometheus-stack selects by {release: ITS_RELEASE}.
  podMonitorLabels: {}
