{{- include "tailwater.checkValues" . -}}
{{- include "tailwater.checkCluster" . -}}
{{- $files := dict "tailwater.yaml" (print (include "tailwater.config" .) "\n") -}}
{{- if .Values.cluster.enabled -}}
  {{- $_ := set $files "querier.yaml" (print (include "tailwater.querierConfig" .) "\n") -}}
{{- end -}}
{{- /* The next upgrade compares its values with this one. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "tailwater.metadata" (list . "" "") | nindent 2 }}
data: {{- toYaml $files | nindent 2 }}
{{- range values $files | sortAlpha | uniq }}
{{- $metadata := include "tailwater.metadata" (list $ "" "") | fromYaml }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- set $metadata "name" (include "tailwater.configName" (list $ .)) | toYaml | nindent 2 }}
data: {{- dict "tailwater.yaml" . | toYaml | nindent 2 }}
{{- end }}
