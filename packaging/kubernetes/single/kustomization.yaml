# One server with one volume for its WAL and its blocks. Kubernetes must be 1.30 or newer.
#
#   kubectl create namespace tailwater
#   kubectl apply -k packaging/kubernetes/single
#
# Senders and Grafana use http://tailwater.tailwater:3100. The keys of an optional secret
# `tailwater` become environment variables.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tailwater
labels:
  - pairs: {app.kubernetes.io/name: tailwater}
    includeSelectors: true
resources: [account.yaml, server.yaml]
# The ConfigMap's name contains a hash of the file, so a change restarts the pods.
configMapGenerator:
  - name: tailwater
    files: [tailwater.yaml]
images:
  - name: tailwater
    # The name of the image in your registry.
    newName: tailwater
    newTag: 0.5.0
