# Three ingesters on different machines, with a replication factor of 2, and two queriers.
# Kubernetes must be 1.30 or newer, and the bucket must exist.
#
#   kubectl create namespace tailwater
#   kubectl -n tailwater create secret generic tailwater \
#     --from-literal=TAILWATER_STORAGE_URL=s3://BUCKET/PREFIX \
#     --from-literal=TAILWATER_CLUSTER_SECRET="$(openssl rand -hex 32)" \
#     --from-literal=AWS_REGION=REGION \
#     --from-literal=AWS_ACCESS_KEY_ID=ID --from-literal=AWS_SECRET_ACCESS_KEY=KEY
#   kubectl apply -k packaging/kubernetes/cluster
#
# All keys of the secret become environment variables; the first two are required. Senders use
# http://tailwater-push.tailwater:3100, and Grafana uses http://tailwater.tailwater:3100.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tailwater
labels:
  - pairs: {app.kubernetes.io/name: tailwater}
    includeSelectors: true
resources: [account.yaml, ingester.yaml, querier.yaml, members.yaml]
# The ConfigMap's name contains a hash of the file, so a change restarts the pods.
configMapGenerator:
  - name: tailwater
    files: [tailwater.yaml]
images:
  - name: tailwater
    # The name of the image in your registry.
    newName: tailwater
    newTag: 0.5.0
