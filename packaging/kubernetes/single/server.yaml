apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tailwater
spec:
  # A second replica would be a separate server. ../cluster has several members.
  replicas: 1
  serviceName: tailwater
  selector:
    matchLabels: {app.kubernetes.io/component: server}
  template:
    metadata:
      labels: {app.kubernetes.io/component: server}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "3100"}
    spec:
      serviceAccountName: tailwater
      automountServiceAccountToken: false
      # The variables of services would begin with TAILWATER_, like those of settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: tailwater
          image: tailwater
          terminationMessagePolicy: FallbackToLogsOnError
          args: [serve, --config, /etc/tailwater/tailwater.yaml]
          envFrom:
            - secretRef: {name: tailwater, optional: true}
          ports:
            - {name: http, containerPort: 3100}
          # A long log takes minutes to open.
          startupProbe: {tcpSocket: {port: http}, periodSeconds: 2, failureThreshold: 900}
          readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 5, timeoutSeconds: 3}
          # A restart does not help a server that is not ready, so this probe only connects.
          livenessProbe: {tcpSocket: {port: http}, periodSeconds: 10, failureThreshold: 6}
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
          requests: {storage: 50Gi}
---
# The address for senders and readers.
apiVersion: v1
kind: Service
metadata:
  name: tailwater
spec:
  selector: {app.kubernetes.io/component: server}
  ports:
    - {name: http, port: 3100, targetPort: http}
