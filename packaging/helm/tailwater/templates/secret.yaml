{{- with include "tailwater.secrets" . | fromYaml -}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "tailwater.metadata" (list $ "-credentials" "") | nindent 2 }}
  annotations:
    {{- /* It stays with the volumes, so that tokens work after a new installation. */}}
    helm.sh/resource-policy: keep
data:
  {{- range $key, $value := . }}
  {{ quote $key }}: {{ b64enc $value | quote }}
  {{- end }}
  {{- if $.Values.auth.enabled }}
  tokens.yaml: {{ include "tailwater.tokensFile" $ | b64enc | quote }}
  {{- end }}
{{- end }}
