# The values of the chart. docs/guides/kubernetes.md explains their use.

# Number of nodes: 1, or 3 and more. Change it with `helm upgrade`, never with `kubectl scale`.
replicas: 3

image:
  # If you have built the image yourself, push it to your registry, and name it here.
  repository: localhost/ouzel
  # The default is the chart's appVersion. VERSION-minimal works too.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Threads of each node. Request about one core for each under load.
shards: 2
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 1Gi }

# Kubernetes refuses a change of these two after the installation.
storage:
  size: 20Gi
  # Empty means the default class.
  className: ""

# Further settings of the nodes by their keys, such as `memory.bytes.max: 4GiB`. See docs/reference/settings.md.
settings: {}

# Topics to create and keep up to date. Removing one from this list doesn't delete it.
topics: {}
#  orders:
#    partitions: 6
#    replicationFactor: 3
#    config: { retention.ms: 30d }

# Users, whose credentials are published in the Secret NAME-user-KEY. Removing one from this list deletes it.
users: {}
#  shop:
#    # The keys of an ACL are the flags of `ouzel acl add`, in camel case. Give a list to repeat a flag.
#    acls:
#      - { preset: producer, topic: orders }
#      - { preset: consumer, topicPrefix: [shop., web.], group: billing }
#    # Bytes per second on each node.
#    quota: { produce: 10MiB, consume: 50MiB }
#    # The name to log in with, if it differs from the key. '*' stands for all users.
#    name: shop
#    # Set this to false for a user that authenticates with a certificate or a JWT.
#    password: true
#    # Change this number to generate a new password.
#    passwordVersion: 0
#    # A Secret with your own password under the key `password`, instead of a generated one.
#    passwordSecret: ""

provisioning:
  # The Job that applies `topics`, `users` and cluster-wide `settings`, and publishes the Secrets. It needs a Role.
  enabled: true

security:
  # TLS, authentication and ACLs. Without them, everybody who reaches a port may do everything.
  enabled: true
  # A Secret with the cluster token under the key `token`. Without one, the first installation creates NAME-token.
  # Required with Argo CD and `helm template`, which cannot see that the Secret exists.
  existingSecret: ""
  # Further names in the certificates. Those of the Services and of `external` are there already.
  tlsNames: []

# The listener for applications on port 8081, which accepts records and serves the schema registry, with the TLS,
# users and ACLs of `security`. Turning it on or off restarts all pods. Turn it off before you go back to a 0.1.0 image.
http:
  enabled: false

# The bucket for backups and tiered topics. See docs/reference/bucket.md.
bucket:
  # s3://BUCKET/PREFIX. Empty means no bucket.
  url: ""
  # The server of a store other than Amazon's, such as https://s3.example.com.
  endpoint: ""
  region: ""
  # A Secret whose key `credentials` has the lines aws_access_key_id=... and aws_secret_access_key=...
  # Without one, the role of `serviceAccountName` or of the host applies.
  existingSecret: ""

# Restores a backup from `bucket` if the cluster has no data yet. It never overwrites a volume.
restore:
  enabled: false
  # The number of a backup, or a time such as 2026-01-31T08:00:00Z. Empty means the latest.
  backup: ""
  # The id of the cluster that made the backup, if the bucket has backups of several.
  cluster: ""
  # Leave out the backup's users, ACLs and quotas, for example because its token is lost.
  withoutUsers: false
  # Finish without the records of any objects that are missing or damaged.
  acceptLoss: false

# The label of a pod that names its rack. Kubernetes 1.35 and newer copy this one from the pod's host.
# A pod without the label has no rack. An empty name turns racks off.
rackLabel: topology.kubernetes.io/zone

# `preferred` or `required`: equally many pods in each zone, and at most one pod on each host.
spread:
  zones: preferred
  hosts: preferred

# A listener for Kafka clients outside of Kubernetes, with one Service for each pod.
external:
  enabled: false
  # LoadBalancer, NodePort, or ClusterIP behind a proxy of your own.
  type: LoadBalancer
  # The host at which clients reach a pod. {index} stands for its number: kafka-{index}.example.com.
  host: ""
  # In place of `host`: one host for each pod. A change of this list restarts all pods.
  hosts: []
  # The port of each Service.
  port: 9094
  # With NodePort, pod 0 has this port on all hosts, pod 1 the next one, and so on.
  firstNodePort: 30094
  # Annotations of each Service. {index} and {host} stand for those of its pod.
  annotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []

updates:
  # How long `helm upgrade` waits for the new image, and then for a healthy cluster, before it fails without any change.
  beginWaitSeconds: 120
  # Longest time for which a pod delays its stop until the cluster is whole. It then stops nevertheless.
  stopWaitSeconds: 300

disruptionBudget:
  enabled: true

networkPolicy:
  enabled: true
  # Peers that reach the ports for clients. The default is all pods of the namespace.
  clients:
    - podSelector: {}
  # Peers that reach the admin port, such as Prometheus and an ingress controller.
  admins: []

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  # A Secret with the keys `username`, `password` and `ca.crt`. Without one, the chart declares a user called prometheus.
  secret: ""
  interval: 30s
  # The labels by which your Prometheus selects it.
  labels: {}

# The file of tools/container/seccomp.json below /var/lib/kubelet/seccomp on each host, such as ouzel.json.
# Without it, most runtimes block io_uring, and the nodes run on epoll.
seccompProfile: ""

podSecurityContext:
  runAsNonRoot: true
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

# These go into the pods of the nodes as they are. The hooks get the first three too.
podLabels: {}
nodeSelector: {}
tolerations: []
podAnnotations: {}
priorityClassName: ""
serviceAccountName: ""
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
