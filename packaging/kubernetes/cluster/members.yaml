# The name by which members find each other.
apiVersion: v1
kind: Service
metadata:
  name: tailwater-members
spec:
  clusterIP: None
  # A member becomes ready only after it has joined.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: tailwater}
  ports:
    - {name: gossip, port: 7946, targetPort: gossip, protocol: UDP}
    - {name: grpc, port: 9095, targetPort: grpc}
    - {name: http, port: 3100, targetPort: http}
