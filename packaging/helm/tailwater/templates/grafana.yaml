{{- /* Takes (list $ KEY), where KEY is below `grafana`. */ -}}
{{- define "tailwater.grafanaMetadata" -}}
{{- $ := first . -}}
name: {{ include "tailwater.fullname" $ }}-{{ last . }}
namespace: {{ $.Values.grafana.namespace | default $.Release.Namespace | quote }}
labels: {{- merge (deepCopy (get $.Values.grafana (last .)).labels) (include "tailwater.labels" (list $ "") | fromYaml) | toYaml | nindent 2 }}
{{- end }}

{{- $fullname := include "tailwater.fullname" . -}}
{{- if .Values.grafana.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "tailwater.grafanaMetadata" (list . "dashboard") | nindent 2 }}
data: {{- dict "tailwater.json" (.Files.Get "files/dashboard.json") | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.grafana.datasource.enabled }}
{{- $own := .Values.grafana.datasource }}
{{- $source := dict "name" $own.name "uid" ($own.uid | default (trunc 40 $fullname)) "type" "loki" "access" "proxy" "url" (include "tailwater.readUrl" .) }}
{{- if .Values.auth.enabled }}
  {{- /* The chart cannot read an existing secret, so Grafana takes the token from a variable. */}}
  {{- $token := get (include "tailwater.secrets" . | fromYaml) "grafana-token" | default "${TAILWATER_TOKEN}" }}
  {{- $_ := merge $source (dict "basicAuth" true "basicAuthUser" (include "tailwater.tenant" .) "secureJsonData" (dict "basicAuthPassword" $token)) }}
{{- else }}
  {{- $_ := merge $source (dict "jsonData" (dict "httpHeaderName1" "X-Scope-OrgID") "secureJsonData" (dict "httpHeaderValue1" (include "tailwater.tenant" .))) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "tailwater.grafanaMetadata" (list . "datasource") | nindent 2 }}
data:
  {{ $fullname }}.yaml: {{ dict "apiVersion" 1 "datasources" (list $source) | toYaml | b64enc | quote }}
{{- end }}
