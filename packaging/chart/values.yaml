# The manual explains the chart in docs/kubernetes.md.

# 1, or 3 for a cluster. It cannot be changed once there are volumes.
replicas: 1

# The name of the Service, the Secret and the StatefulSet. The default is RELEASE-tarrymq.
fullnameOverride: ""

# No image is published, so push it to a registry of your own.
image:
  repository: tarrymq
  tag: ""   # The default is the chart's appVersion.
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The administrator, whom the broker creates at its first start.
auth:
  username: admin
  password: ""   # The default is a random one.
  # A Secret with the key "password", and for three nodes "cluster-secret", in place of the generated one.
  existingSecret: ""

# Logins with the company's account. The other settings of OAuth, and auth_backends, go into "settings".
oauth:
  issuer: ""
  resourceServerId: ""       # The default is tarrymq.
  audience: ""
  usernameClaims: []         # such as [preferred_username]
  additionalScopesKeys: []   # such as [realm_access.roles]
  aliases: {}                # such as {mq-developers: ["tag:management", "read:%2F/"]}
  caSecret: ""               # A Secret with the key "ca.crt", if the provider has an authority of its own.

  # The login of the pages needs the first two.
  clientId: ""
  pagesUrl: ""
  pagesScopes: []
  existingSecret: ""         # A Secret with the key "client-secret", if the client has one.

# The broker's settings, such as "log_format: json". A change restarts the pods.
settings: {}

# Definitions to import at every start, as YAML or as the text of a JSON file. A change restarts the pods.
definitions: null
# A Secret whose *.json keys are imported as well.
existingDefinitionsSecret: ""

tls:
  # A Secret with "tls.crt" and "tls.key". It opens the ports 5671 and 15671, and appears in /etc/tarrymq/tls.
  existingSecret: ""
  # Closes the ports 5672 and 15672.
  only: false

# Each node has these volumes. An empty storageClass means the default class.
persistence:
  data: {size: 8Gi, storageClass: ""}
  backups: {enabled: true, size: 8Gi, storageClass: ""}

# The broker sizes itself to the memory limit, which Kubernetes also takes as the request.
resources:
  requests: {cpu: 250m}
  limits: {memory: 1Gi}

service:
  type: ClusterIP
  annotations: {}

# It needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 30s
  path: /metrics/per-object

# Further variables, volumes and mounts of the broker's container, as a pod has them. Webhooks may need a proxy or an authority.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

podAnnotations: {}
podLabels: {}

# New pods run without the broker, so that you can restore a backup or repair their volumes. Running pods stay.
maintenance: false

# Only three nodes use etcd.
etcd:
  # The URLs of an existing etcd. Without them, the chart runs three members of its own.
  endpoints: []
  user: ""
  passwordSecret: ""      # with the key "password"
  caSecret: ""            # with the key "ca.crt"
  certificateSecret: ""   # with the keys "tls.crt" and "tls.key"

  # The rest is for the chart's own etcd. Its image is that of docker/etcd.Dockerfile, or any with etcd on the PATH.
  image:
    repository: tarrymq-etcd
    tag: "3.4"
    pullPolicy: IfNotPresent
  persistence: {size: 1Gi, storageClass: ""}
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  # That etcd has no login, so this admits only its members and the brokers.
  networkPolicy: true

# The rest applies to the brokers and to the chart's own etcd.

# Lets Kubernetes evict only one of three pods at a time. A single node has no budget, which would block every drain.
podDisruptionBudget:
  enabled: true
# Whether three pods must be on three machines ("required"), or only should be ("preferred").
antiAffinity: preferred
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
