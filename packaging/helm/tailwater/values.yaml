# docs/kubernetes.md explains these values with examples.

image:
  # The image in your registry. None is published.
  repository: tailwater
  # The default is the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
# Secrets for a private registry, as [{name: NAME}].
imagePullSecrets: []

# The name of the service, and the beginning of all other names. The default is the name of the
# release, followed by "-tailwater" unless it contains that word. If the release begins with a
# digit, "tailwater-" comes first.
fullnameOverride: ""

# The time for which lines are kept, such as 30d. If it is empty, they do not expire. A server
# without a bucket also deletes its oldest lines when its volume is nearly full.
retention: ""

# The tenant of the agent, of Grafana's data source, and of requests and rules that name none.
tenant: fake

# Any keys of docs/configuration.md. They take precedence over those that the chart derives from
# other values. This is stored in a ConfigMap, so write secrets as ${VARIABLE}, with extraEnvFrom.
config: {}

# A secret of yours in place of the one that the chart generates for a cluster and for access
# control. Tools that only render templates, such as Argo CD, need it.
existingSecret: ""

# The bucket. A cluster needs one. Without it, a single server keeps all lines on its volume.
storage:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. The bucket must exist.
  url: ""
  # Queries find only the lines of the present store. An upgrade to another one is therefore refused
  # unless this names the store that it leaves: its URL, or "volume".
  leaveBehind: ""
  # A secret whose keys become variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For
  # a workload identity, leave it empty and set serviceAccount.annotations.
  existingSecret: ""
  s3:
    region: ""
    # The URL of a server other than AWS.
    endpoint: ""
  azure:
    accountName: ""

# The identity of servers, ingesters and queriers.
serviceAccount:
  create: true
  # The default is the name of the service.
  name: ""
  # eks.amazonaws.com/role-arn, iam.gke.io/gcp-service-account or azure.workload.identity/client-id.
  annotations: {}

# The single server, which runs unless cluster.enabled is true.
server:
  # The limits of the write-ahead log and of the store follow from the size.
  persistence:
    size: 50Gi
    # The default is the cluster's default class.
    storageClass: ""
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

cluster:
  # Runs ingesters and queriers in place of the single server.
  enabled: false
  # The number of ingesters that keep each line until it is in the bucket.
  replicationFactor: 2

# The members of a cluster that take pushes.
ingester:
  # One more than the replication factor lets pushes continue while one restarts.
  replicas: 3
  # The label of nodes that names their zone. Ingesters spread over the zones, and keep their
  # replicas in other zones. They get the right to read nodes for that. "" turns zones off.
  zoneLabel: topology.kubernetes.io/zone
  # hard: each ingester needs a node of its own. soft: they may share one, which is for trials.
  podAntiAffinity: hard
  # An update waits until a restarted ingester is ready and all replicas have caught up, and then
  # this long. Some versions of Kubernetes leave the pause out for pods that start in parallel.
  minReadySeconds: 60
  # The limits of the write-ahead log and of the replicas follow from the size.
  persistence:
    size: 20Gi
    # The default is the cluster's default class.
    storageClass: ""
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  # A podAntiAffinity in here replaces the one above.
  affinity: {}

# The members of a cluster that answer queries and tails, and run rules. They keep no lines.
querier:
  # With the autoscaler, this is the least number.
  replicas: 2
  autoscaling:
    # It needs a metrics server to add queriers.
    enabled: true
    maxReplicas: 8
    # In percent of resources.requests.cpu. A querier can use several cores.
    targetCPUUtilizationPercentage: 200
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# These apply to the pods of the server, the ingesters and the queriers.
podLabels: {}
podAnnotations: {}
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# The agent on each node, which sends the logs of all pods.
agent:
  # It mounts folders of the node, so its namespace must allow the Pod Security level `privileged`.
  enabled: true
  # Further flags of `tailwater agent`, such as [--label, cluster=eu-1].
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}
  podLabels: {}
  podAnnotations: {}
  priorityClassName: ""
  # It is merged into that of the pod. Where SELinux is enforced: {seLinuxOptions: {type: spc_t}}.
  podSecurityContext: {}
  nodeSelector: {kubernetes.io/os: linux}
  # The default tolerates all taints, so that no node's logs are left out.
  tolerations: [{operator: Exists}]
  affinity: {}

# The service that takes all requests, on port 3100.
service:
  type: ClusterIP
  annotations: {}
  # Further services for the same pods, so that senders and Grafana keep an address that they have:
  # [{name: loki-gateway, port: 80}].
  aliases: []

ingress:
  enabled: false
  ingressClassName: ""
  # Names such as logs.example.com. The first is the address in links, server.public_url.
  hosts: []
  # As in an Ingress: [{secretName: NAME, hosts: [HOST]}].
  tls: []
  # The defaults let tails stay open, and large pushes pass. Other controllers ignore them.
  annotations:
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-body-size: 100m
    nginx.ingress.kubernetes.io/proxy-buffer-size: 16k
    haproxy.org/timeout-tunnel: 1h

# Access control.
auth:
  # Every request then needs a credential. The chart makes tokens for an administrator, the agent,
  # Grafana and Prometheus.
  enabled: false
  # Further tokens: the entries that `tailwater token create` writes to its file. They hold hashes.
  tokens: []
  # The addresses of your ingress controller. The server believes their X-Forwarded-For and
  # X-Forwarded-Proto. With the network of all pods, such as [10.244.0.0/16], any pod may set them.
  trustedProxies: []
  # Sign-in by OpenID Connect, as in docs/sign-in.md. Its other keys go into config.auth.oidc.
  oidc:
    issuer: ""
    clientId: ""
    # A secret with the key client-secret. A public client has none.
    existingSecret: ""
    # The roles of groups, as [{claim: GROUP, role: ROLE, tenants: [TENANT]}].
    roleMap: []

rules:
  # The URLs of Alertmanagers. Each gets every alert. They are stored in a ConfigMap, so write a
  # password as ${VARIABLE}.
  alertmanagers: []
  configMaps:
    # Takes the rules from ConfigMaps. The web page and the API then cannot change rules.
    enabled: false
    # The labels that these ConfigMaps have.
    selector: loki_rule
    # The annotation that names the folder of a ConfigMap, whose last part is the tenant. With "",
    # no ConfigMap can choose its tenant.
    folderAnnotation: k8s-sidecar-target-directory
    # Searches all namespaces instead of that of the release. Everybody who may create a ConfigMap
    # can then make alerts that quote the lines of `tenant`.
    allNamespaces: false
    # The namespaces, besides that of the release, whose ConfigMaps may name any tenant. "*" is all.
    trustedNamespaces: []
    # The resources of the container that copies them.
    resources:
      requests: {cpu: 10m, memory: 32Mi}
      limits: {memory: 256Mi}

# Scraping by the Prometheus Operator.
serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects monitors, such as {release: prometheus}.
  labels: {}
  interval: 30s

# The alerts of docs/monitoring.md, for the Prometheus Operator.
prometheusRule:
  enabled: false
  labels: {}

# Objects for the sidecars of Grafana's chart.
grafana:
  # Grafana's namespace, if its sidecars search only there. The default is that of the release.
  namespace: ""
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}
  datasource:
    enabled: false
    labels: {grafana_datasource: "1"}
    name: Tailwater
    # Dashboards refer to a data source by this ID. The default is the name of the service.
    uid: ""
