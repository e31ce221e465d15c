# Values have the names and defaults of Bitnami's etcd chart where they mean the same.

global:
  imageRegistry: ""
  imagePullSecrets: []
  defaultStorageClass: ""
  compatibility:
    openshift:
      # auto: on OpenShift, leave out the default user and group IDs. force: leave out all IDs. Or disabled.
      adaptSecurityContext: auto
# Resources are named RELEASE-etcd, also in a subchart with an alias.
nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}
# Further objects, which may contain templates.
extraDeploy: []

# `make image` builds the image. The tag defaults to the chart's appVersion.
image:
  registry: ""
  repository: sternpost
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Use 3 or 5 in production.
replicaCount: 1
updateStrategy: {type: RollingUpdate}
# Replace a member whose volume is empty or an older copy.
replaceLostMembers: true
initialClusterToken: etcd-cluster-k8s
logLevel: info
autoCompactionMode: ""
autoCompactionRetention: ""
# Every server flag is also a variable, such as ETCD_QUOTA_BACKEND_BYTES.
extraEnvVars: []
extraEnvVarsCM: ""
extraEnvVarsSecret: ""

auth:
  rbac:
    # Enable authentication with the user root. An existing user keeps its password.
    create: true
    # Random if empty. Argo CD and `helm template` need this or existingSecret.
    # Quote a number, or Helm turns 12345678 into 1.2345678e+07.
    rootPassword: ""
    existingSecret: ""
    existingSecretPasswordKey: ""
    # Set root's password to the one in the secret whenever a pod starts. A new rootPassword needs this.
    resetRootPassword: false
  client: &tls
    secureTransport: false
    # Certificates are self-signed, or from this secret, or else from cert-manager.
    useAutoTLS: false
    existingSecret: ""
    # Require client certificates.
    enableAuthentication: false
    certFilename: cert.pem
    certKeyFilename: key.pem
    # Defaults to ca.crt. Setting it also makes client certificates mandatory.
    caFilename: ""
  # Peer certificates must be valid for NAME-headless.NAMESPACE.svc.DOMAIN and for *. before it.
  # Members verify each other with the secret's ca.crt, unless other values may provide CAs.
  peer: *tls
  # Lets a rolling update turn on peer TLS: members of a cluster without it keep accepting
  # plaintext, and log that, until all have TLS. If false, delete all pods after the upgrade.
  peerTLSRollout: true

certManager:
  # For example {name: etcd-ca, kind: Issuer}. The issuer must provide ca.crt.
  issuerRef: {}

persistence:
  enabled: true
  storageClass: ""
  accessModes: [ReadWriteOnce]
  # At least twice the quota (2Gi by default) plus 512Mi.
  size: 8Gi
  selector: {}
  annotations: {}

backup:
  # For example s3://backups/etcd. Empty: no backups.
  url: ""
  schedule: ""
  retention: ""
  archiveInterval: ""
  # Compress full backups with zstd.
  compress: false
  # Public keys of age.
  recipients: []
  # A secret with variables such as AWS_ACCESS_KEY_ID.
  existingSecret: ""

# Applies only while all volumes are empty. Uses the credentials in backup.existingSecret.
restore:
  # Backups, or the path (no file://) of a snapshot in extraVolumes. Remove it after the restore.
  url: ""
  # At most one of these three; by default the newest state. Quote long numbers.
  point: ""
  revision: ""
  time: ""
  # Needed if the URL has several histories.
  timeline: ""
  # A restore raises the revision above all that clients have seen, and compacts. This keeps the
  # revision and the history instead: then restart all clients that watch or cache.
  keepRevision: false
  # Raise the revision by exactly this number instead.
  bumpRevision: ""
  # For encrypted backups: a secret with the age secret key under the name identity.
  identitySecret: ""
  # Without url, if backup.url has backups of this release: wait, restore, or ignore and start empty.
  ifBackupsExist: wait

containerPorts:
  client: 2379
  peer: 2380
  metrics: 9090
service:
  enabled: true
  type: ClusterIP
  ports:
    client: 2379
  annotations: {}
  nodePorts:
    client: ""
  clientPortNameOverride: ""
  peerPortNameOverride: ""
  metricsPortNameOverride: ""
  extraPorts: []
  clusterIP: ""
  externalIPs: []
  externalTrafficPolicy: ""
  loadBalancerIP: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  sessionAffinity: ""
  sessionAffinityConfig: {}
  headless:
    annotations: {}
networkPolicy:
  # Admits only members to the peer port. Without peer certificates, that port gives full access.
  enabled: true
  # If false, only pods with the label NAME-client=true reach the client port.
  allowExternal: true
  # The labels of further namespaces, and of pods in them, that reach the client port.
  ingressNSMatchLabels: {}
  ingressNSPodMatchLabels: {}
  extraIngress: []

metrics:
  # Adds the annotations prometheus.io/*.
  enabled: false
  podMonitor:
    enabled: false
    interval: 30s
    relabelings: []
    additionalLabels: {}
  prometheusRule:
    enabled: false
    additionalLabels: {}
    # The address of the runbook, to which each alert appends its section.
    runbookUrl: docs/operating/runbook.md
    # In addition to the rules in alerts.yml.
    rules: []

serviceAccount:
  create: true
  name: ""
  labels: {}
  annotations: {}
rbac:
  # Lets the pods read the number of replicas, so that they leave the cluster on a scale-down.
  # Without it, scale down by one replica at a time, a few minutes apart, and never below two.
  create: true
pdb:
  create: true
  # If both are empty, one pod may be unavailable.
  minAvailable: ""
  maxUnavailable: ""

podSecurityContext:
  enabled: true
  fsGroup: 1001
  fsGroupChangePolicy: OnRootMismatch
containerSecurityContext:
  # If false, the container runs as the image's user.
  enabled: true
  runAsUser: 1001
  runAsGroup: 1001
  runAsNonRoot: true
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}

# The first start on etcd's data converts it, which can take minutes.
startupProbe: {enabled: true, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 900}
livenessProbe: {enabled: true, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
readinessProbe: {enabled: true, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 3}
customStartupProbe: {}
customLivenessProbe: {}
customReadinessProbe: {}

resources:
  requests: {cpu: 100m, memory: 256Mi}
# soft, hard or empty. Ignored if affinity is set.
podAntiAffinityPreset: soft
podAffinityPreset: ""
nodeAffinityPreset: {type: "", key: "", values: []}
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
schedulerName: ""
runtimeClassName: ""
shareProcessNamespace: false
hostAliases: []
terminationGracePeriodSeconds: 45
podLabels: {}
podAnnotations: {}
initContainers: []
sidecars: []
extraVolumes: []
extraVolumeMounts: []
extraVolumeClaimTemplates: []
