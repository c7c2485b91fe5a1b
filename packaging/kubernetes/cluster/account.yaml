# The identity of the pods. Annotate it to give them a role in the bucket instead of keys:
# docs/kubernetes.md has the annotations. It needs no rights in Kubernetes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: tailwater
automountServiceAccountToken: false
