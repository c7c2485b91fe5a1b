{{/*
Prints a new token: twt_, 40 random characters, and their CRC-32 in base 62 (pkg/access/FORMAT.md).
Templates have no operations on bits, so the exclusive or adds or subtracts each power of two in
the polynomial 0xEDB88320.
*/}}
{{- define "tailwater.newToken" -}}
{{- $head := print "twt_" (randAlphaNum 40) -}}
{{- $polynomial := list 0x20 0x100 0x200 0x8000 0x80000 0x100000 0x200000 0x800000 0x1000000 0x4000000 0x8000000 0x20000000 0x40000000 0x80000000 -}}
{{- $crc := 0xFFFFFFFF -}}
{{- range $at := until (len $head) -}}
  {{- range $bit := list 1 2 4 8 16 32 64 128 -}}
    {{- $carry := mod (add $crc (div (index $head $at) $bit)) 2 -}}
    {{- $crc = div $crc 2 -}}
    {{- if $carry -}}
      {{- range $power := $polynomial -}}
        {{- if mod (div $crc $power) 2 }}{{ $crc = sub $crc $power }}{{ else }}{{ $crc = add $crc $power }}{{ end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $rest := sub 0xFFFFFFFF $crc -}}
{{- $digits := splitList "" "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz" -}}
{{- $checksum := "" -}}
{{- range until 6 -}}
  {{- $checksum = print (index $digits (mod $rest 62)) $checksum -}}
  {{- $rest = div $rest 62 -}}
{{- end -}}
{{- print $head $checksum -}}
{{- end }}

{{/*
The generated secrets by key. Each is taken from the installed secret if that has it, also one that
is not needed now. The result is kept in .Values, so that all templates see the same.
*/}}
{{- define "tailwater.secrets" -}}
{{- if not (hasKey .Values "generated") -}}
  {{- $secrets := dict -}}
  {{- if and (not .Values.existingSecret) (or .Values.auth.enabled (include "tailwater.needsClusterSecret" .)) -}}
    {{- $installed := lookup "v1" "Secret" .Release.Namespace (include "tailwater.secretName" .) -}}
    {{- range $key, $value := omit ($installed.data | default dict) "tokens.yaml" -}}
      {{- $_ := set $secrets $key (b64dec $value) -}}
    {{- end -}}
    {{- if and .Values.cluster.enabled (not (get $secrets "cluster-secret")) -}}
      {{- $_ := set $secrets "cluster-secret" (randAlphaNum 64) -}}
    {{- end -}}
    {{- range $key := list "admin-token" "agent-token" "grafana-token" "metrics-token" -}}
      {{- if and $.Values.auth.enabled (not (get $secrets $key)) -}}
        {{- $_ := set $secrets $key (include "tailwater.newToken" $) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- $_ := set .Values "generated" $secrets -}}
{{- end -}}
{{- toYaml .Values.generated -}}
{{- end }}

{{- define "tailwater.tokensFile" -}}
{{- $secrets := include "tailwater.secrets" . | fromYaml -}}
{{- $tokens := list -}}
{{- range $name, $role := dict "admin" "admin" "agent" "node-agent" "grafana" "read" "metrics" "metrics" -}}
  {{- $token := get $secrets (print $name "-token") -}}
  {{- $tenant := ternary "*" (include "tailwater.tenant" $) (has $role (list "admin" "metrics")) -}}
  {{- $entry := dict "id" (substr 4 12 $token) "hash" (print "sha256:" (sha256sum $token)) -}}
  {{- $tokens = append $tokens (merge $entry (dict "name" $name "role" $role "tenants" (list $tenant))) -}}
{{- end -}}
{{- dict "version" 1 "tokens" (concat $tokens .Values.auth.tokens) | toYaml -}}
{{- end }}
