# docs/operating/containers.md explains the chart.

image:
  # Required: the place to which you have pushed the image.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# 1, or 3 to 7 for a cluster.
replicas: 1

# Gateways without volumes, as a Deployment whose size follows the load. `replicas` and `onePodPerHost` then have no effect.
# They need `config.event_log.kafka`, and the keys `cluster` and `postgres` in the Secret.
autoscaling:
  enabled: false
  minReplicas: 2
  maxReplicas: 10
  # The average use that the autoscaler aims at, as a share of `resources.requests.cpu`.
  cpuPercent: 70

# An existing Secret, whose keys become files in /run/secrets/varve. A cluster needs the key `cluster`.
secretName: ""
# An existing Secret of the type kubernetes.io/tls, for the admin port and all gateways.
tlsSecretName: ""

# The ports to open: bangumi (3000), webdav (4080), sync (5379), grpc (7411), tables (7480), kafka (9092), files (4010).
# grpc needs `config.access`, sync needs `config.sync.issuers`, and webdav and files need `storage.disks`.
# With bangumi, a pod is not ready until its catalogue is imported or captured.
gateways: []
# Keys of the node's configuration. They override those that the chart sets, and must contain no secrets.
config: {}
# Further variables, in the form of a container's `env`.
env: []

shutdown:
  drainDelaySeconds: 5
  deadlineSeconds: 30
# The pause between two pods of an upgrade, in which the restarted one catches up.
minReadySeconds: 30

# Kubernetes cannot change these after the installation.
storage:
  size: 20Gi
  # The default is the cluster's default class.
  className: ""
  # The disks of the file system with their sizes, such as {a: 100Gi, b: 100Gi}. Each is a volume of each pod.
  disks: {}

# Stops all nodes, and runs `varve recover` as a job on the volumes of one node. Set it with --set for one `helm upgrade`, and never
# in your file of values: each upgrade with this setting runs the job again.
recovery:
  enabled: false
  # The number of the node's pod.
  node: 0
  # The job cannot ask for a confirmation, so it changes nothing without --yes.
  arguments: [--dry-run]

resources:
  requests: {cpu: 500m, memory: 1Gi}
# On OpenShift, set all three to null.
podSecurityContext: {runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Two pods on one host fail together. Turn it off only to try a cluster out.
onePodPerHost: true

service:
  type: ClusterIP
podDisruptionBudget:
  enabled: true
networkPolicy:
  enabled: true
  # The peers that may reach the admin port and the gateways, Prometheus included. The default is the pods of the namespace.
  clients:
    - podSelector: {}

# These two need the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}
  tlsConfig: {}
prometheusRule:
  enabled: false
  labels: {}
