{{- include "tailwater.checkValues" . -}}
{{- include "tailwater.checkCluster" . -}}
{{- $files := dict "tailwater.yaml" (print (include "tailwater.config" .) "\n") -}}
{{- if .Values.cluster.enabled -}}
  {{- $_ := set $files "querier.yaml" (print (include "tailwater.querierConfig" .) "\n") -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "tailwater.metadata" (list . "" "") | nindent 2 }}
data: {{- toYaml $files | nindent 2 }}
