apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tailwater-ingester
spec:
  # One more than the replication factor, so that pushes continue while one restarts.
  replicas: 3
  serviceName: tailwater-members
  podManagementPolicy: Parallel
  # A further pause before an update stops the next ingester. Some versions of Kubernetes ignore it
  # under the policy Parallel.
  minReadySeconds: 60
  selector:
    matchLabels: {app.kubernetes.io/component: ingester}
  template:
    metadata:
      labels: {app.kubernetes.io/component: ingester}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "3100"}
    spec:
      serviceAccountName: tailwater
      automountServiceAccountToken: false
      # The variables of services would begin with TAILWATER_, like those of settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Both copies of a line on one machine would be lost together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/component: ingester}
      containers:
        - name: tailwater
          image: tailwater
          terminationMessagePolicy: FallbackToLogsOnError
          args: [serve, --config, /etc/tailwater/tailwater.yaml, --target, ingester]
          envFrom:
            - secretRef: {name: tailwater}
          env:
            - name: TAILWATER_MEMBERLIST_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: TAILWATER_COMMON_INSTANCE_ADDR
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # These keys are named, so that the pod does not start without them.
            - name: TAILWATER_STORAGE_URL
              valueFrom: {secretKeyRef: {name: tailwater, key: TAILWATER_STORAGE_URL}}
            - name: TAILWATER_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: tailwater, key: TAILWATER_CLUSTER_SECRET}}
          ports:
            - {name: http, containerPort: 3100}
            - {name: grpc, containerPort: 9095}
            - {name: gossip, containerPort: 7946, protocol: UDP}
          # A long log takes minutes to open.
          startupProbe: {tcpSocket: {port: http}, periodSeconds: 2, failureThreshold: 900}
          # An update stops the next ingester when this one is ready, so that includes the replicas.
          readinessProbe:
            httpGet: {path: "/ready?replicated=true", port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          # A restart does not help a server that is not ready, so this probe only connects.
          livenessProbe: {tcpSocket: {port: http}, periodSeconds: 10, failureThreshold: 6}
          # The pause lets services drop the pod before it stops listening.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/tailwater, readOnly: true}
            - {name: data, mountPath: /var/lib/tailwater}
      volumes:
        - name: config
          configMap: {name: tailwater}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
# The address for senders. Ingesters store pushes without forwarding them.
apiVersion: v1
kind: Service
metadata:
  name: tailwater-push
spec:
  selector: {app.kubernetes.io/component: ingester}
  ports:
    - {name: http, port: 3100, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tailwater-ingester
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: ingester}
