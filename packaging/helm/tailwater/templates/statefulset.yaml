{{- /* The single server, or the ingesters of a cluster. */ -}}
{{- $isCluster := .Values.cluster.enabled -}}
{{- $component := ternary "ingester" "server" $isCluster -}}
{{- $own := get .Values $component -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "tailwater.metadata" (list . (ternary "-ingester" "" $isCluster) $component) | nindent 2 }}
spec:
  {{- if $isCluster }}
  replicas: {{ int $own.replicas }}
  serviceName: {{ include "tailwater.fullname" . }}-members
  minReadySeconds: {{ int $own.minReadySeconds }}
  {{- else }}
  replicas: 1
  serviceName: {{ include "tailwater.fullname" . | quote }}
  {{- end }}
  {{- /* With the default policy, an upgrade never replaces a pod that cannot start. */}}
  podManagementPolicy: Parallel
  {{- /* An ingester that could not flush has lines that are nowhere else. */}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "tailwater.selector" (list . $component) | nindent 6 }}
  template: {{- include "tailwater.pod" (list . $component) | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels: {app.kubernetes.io/name: tailwater}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $own.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote $own.persistence.size }}}
