# See docs/how-to/kubernetes.md in synod's repository.

image:
  # No image is published. Build deploy/Containerfile and push it to your registry.
  repository: localhost/synod
  tag: ""  # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []  # names of Secrets

# The number of nodes. Change it only with `helm upgrade`, which drains the departing nodes.
replicas: 3

# Reject every other way to lower that number, such as `kubectl scale`. This needs Kubernetes 1.30,
# and the cluster-wide right to create a ValidatingAdmissionPolicy and its binding.
scaleGuard: true

# The first `seeds` pods create the cluster, and the others join through them. This is also the
# number of copies of each key, and the lowest value of `replicas`. It cannot be changed later.
seeds: 3

# Whether `helm install` may create a new cluster. The permission ends with the first installation
# under a name, unless you restore a backup or delete the Secret NAME-installed.
bootstrap: true

# More server options, by their names without the dashes, such as `maxclients: 20000`.
config: {}

auth:
  # A Secret with the keys `password` (for applications), `admin-password`, `metrics-password` and
  # `peer-secret` (for nodes; 16 to 1024 bytes). Use no blanks in the two ACL passwords. If this is
  # empty, the chart generates one and keeps it after `helm uninstall`.
  existingSecret: ""
  # The ACL rules of the applications' user `default`.
  # If this is empty: ~* &* +@all -@admin -flushall -flushdb -swapdb -delmatch +config|get
  applicationRules: ""

# Lets pods log in with a token of their service account; see docs/how-to/token-login.md. For a
# company's identity provider, put the options oidc2-issuer and oidc2-audience into `config`.
oidc:
  # The `issuer` in `kubectl get --raw /.well-known/openid-configuration`. Empty turns this off.
  issuer: ""
  # Default: the client Service's name and namespace, such as synod.default. Never use the API
  # server's own audience, because every pod has a token for it.
  audience: ""
  # The ACL rules of each service account, such as {"shop:orders": "~orders:* +@all -@admin"} for
  # `orders` in the namespace `shop`.
  serviceAccounts: {}

# Only the cluster's own pods can reach the peer port. The lists restrict the other ports too. Their
# entries are those of `from` in a NetworkPolicy; an empty list admits every source.
networkPolicy:
  enabled: true
  clients: []  # port 6379 and config.sentinel-port, such as [{podSelector: {matchLabels: {app: shop}}}]
  http: []  # port 7379: Prometheus and the console

tls:
  # A Secret with the keys `tls.crt`, `tls.key` and `ca.crt`. If set, all ports require TLS. The
  # certificate must allow serverAuth and clientAuth, and name the client Service and
  # *.RELEASE-headless.NAMESPACE.svc.CLUSTER_DOMAIN.
  existingSecret: ""

encryption:
  # A Secret with the key `master.key`, from `synod key generate`. If set, the volumes and the
  # backups are encrypted. Keep a copy outside Kubernetes.
  existingSecret: ""

backup:
  # s3://BUCKET/PREFIX, or a directory under /backup. If this is empty, there are no backups.
  target: ""
  # For S3: a Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID,
  # AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.
  existingSecret: ""
  # For S3 without keys: the pods exchange a token of their service account for the temporary
  # credentials of this role.
  webIdentity:
    roleArn: ""
    audience: sts.amazonaws.com
    # An existing service account. If this is empty, the chart creates one.
    serviceAccount: ""
  # For a directory: a ReadWriteMany claim, which all pods mount at /backup.
  existingClaim: ""

# Fills empty volumes from a backup before their nodes start; see docs/how-to/kubernetes.md.
restore:
  to: ""  # the restore point, such as "2026-03-01T14:30:00.250Z"; if this is empty, nothing is restored
  clusterId: ""  # the backup id, from `synod backup list`; required with `to`
  from: ""  # default: backup.target
  zones: []  # the zone of each seed's volume, if known; otherwise replicas may move after the start
  trustUnsignedUntil: ""  # with encryption, accept unsigned backups up to this time

persistence:
  size: 10Gi
  storageClass: ""  # default: the cluster's default class

# synod takes half of the memory limit as its budget.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

service:
  type: ClusterIP
  annotations: {}

console:
  # More host names under which browsers open the console, such as that of an Ingress.
  hosts: []

spread:
  # DoNotSchedule or ScheduleAnyway. Two pods on one machine can fail together, so relax `hosts`
  # only for experiments.
  hosts: DoNotSchedule
  zones: ScheduleAnyway

# How long a pod may take to catch up before it is restarted. A new volume must copy its whole share.
startupTimeoutSeconds: 21600
minReadySeconds: 5

hooks:
  # Refuse an upgrade unless the cluster can lose a node. Turn this off for an upgrade that repairs
  # the cluster.
  requireSafeToStop: true
  # How long a hook waits for the cluster to become ready or safe. Draining is limited only by
  # drainTimeoutSeconds.
  waitSeconds: 240
  drainTimeoutSeconds: 21600
  # The present number of pods, for tools that render the chart without access to the cluster.
  # With 0, the chart reads it from the StatefulSet.
  currentReplicas: 0

serviceMonitor:
  enabled: false  # needs the Prometheus Operator
  interval: 15s
  labels: {}

clusterDomain: cluster.local
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
