{{- /* Gives an account one right. Takes (list $ ACCOUNT PURPOSE KIND RESOURCE VERBS). */ -}}
{{- define "tailwater.right" }}
{{- $ := first . }}
{{- $kind := index . 3 }}
{{- $name := printf "%s-%s" (include (ternary "tailwater.fullname" "tailwater.globalName" (eq $kind "Role")) $) (index . 2) }}
{{- $metadata := dict "name" $name "labels" (include "tailwater.labels" (list $ "") | fromYaml) }}
{{- if eq $kind "Role" }}{{ $_ := set $metadata "namespace" $.Release.Namespace }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: {{- toYaml $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [{{ index . 4 }}], verbs: [{{ index . 5 }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ quote $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ index . 1 | quote }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}

{{- $account := include "tailwater.serviceAccountName" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ quote $account }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "tailwater.labels" (list . "") | nindent 4 }}
  {{- include "tailwater.present" (pick .Values.serviceAccount "annotations") | indent 2 }}
automountServiceAccountToken: false
{{- end }}
{{- if .Values.rules.configMaps.enabled }}
{{- $kind := ternary "ClusterRole" "Role" .Values.rules.configMaps.allNamespaces }}
{{- include "tailwater.right" (list . $account "rules" $kind "configmaps" "list") }}
{{- end }}
{{- if include "tailwater.hasZones" . }}
{{- include "tailwater.right" (list . $account "zones" "ClusterRole" "nodes" "get") }}
{{- end }}
