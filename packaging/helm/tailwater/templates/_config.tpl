{{/* Converts a size of Kubernetes, such as 50Gi, to MiB. Prints 0 for any other text. */}}
{{- define "tailwater.mebibytes" -}}
{{- $units := dict "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "M" 1000000 "G" 1000000000 "T" 1000000000000 -}}
{{- $number := regexFind "^[0-9]+(\\.[0-9]+)?" . -}}
{{- $unit := get $units (trimPrefix $number .) | default 0 -}}
{{- div (mulf (float64 $number) $unit | int64) 1048576 -}}
{{- end }}

{{/*
The server's configuration. It is built as a tree and printed by toYaml, so no value can change
its structure.
*/}}
{{- define "tailwater.config" -}}
{{- $values := .Values -}}
{{- $hasBucket := include "tailwater.storageUrl" . -}}
{{- $server := dict "http_listen_address" "::" "http_listen_port" 3100 -}}
{{- $_ := set $server "graceful_shutdown_timeout" (ternary "100s" "30s" (not (empty $hasBucket))) -}}
{{- $config := dict "data_dir" "/var/lib/tailwater" "server" $server -}}
{{- if ne (include "tailwater.tenant" .) "fake" -}}
  {{- $_ = set $config "no_auth_tenant" (include "tailwater.tenant" .) -}}
{{- end -}}

{{- /* All pods of a cluster share one tenant, so the program's own limits would be too low. */ -}}
{{- $limits := dict "ingestion_rate_mb" 64 "ingestion_burst_size_mb" 128 "max_global_streams_per_user" 100000 -}}
{{- $_ = merge $limits (dict "per_stream_rate_limit" "16MB" "per_stream_rate_limit_burst" "64MB") -}}
{{- $_ = set $config "limits_config" $limits -}}
{{- with $values.retention -}}
  {{- $_ = set $limits "retention_period" . -}}
  {{- $_ = set $config "compactor" (dict "retention_enabled" true) -}}
{{- end -}}

{{- $storage := dict -}}
{{- with $values.storage.url }}{{ $_ = set $storage "url" . }}{{ end -}}
{{- $s3 := dict -}}
{{- with $values.storage.s3.region }}{{ $_ = set $s3 "region" . }}{{ end -}}
{{- with $values.storage.s3.endpoint }}{{ $_ = merge $s3 (dict "endpoint" .) }}{{ end -}}
{{- if hasPrefix "http://" $values.storage.s3.endpoint }}{{ $_ = set $s3 "allow_http" true }}{{ end -}}
{{- with $s3 }}{{ $_ = set $storage "s3" . }}{{ end -}}

{{- /* A log below 768 MiB would be full before its first flush. */ -}}
{{- $volume := include "tailwater.mebibytes" (ternary $values.ingester $values.server $values.cluster.enabled).persistence.size | int64 -}}
{{- $usable := div (mul $volume 90) 100 -}}
{{- if $values.cluster.enabled -}}
  {{- /* An ingester has its own log, the replicas of others, and room for one more after a failure. */ -}}
  {{- $factor := dig "common" "replication_factor" $values.cluster.replicationFactor $values.config | int64 -}}
  {{- $log := max 768 (div $usable (add1 $factor)) -}}
  {{- $_ = set $config "ingester" (dict "wal" (dict "max_mb" $log) "copies_max_mb" (sub $usable $log)) -}}
  {{- $_ = set $config "common" (dict "replication_factor" $factor) -}}
  {{- $_ = set $server "grpc_listen_port" 9095 -}}
  {{- $port := dig "memberlist" "bind_port" 7946 $values.config | int64 -}}
  {{- $seed := printf "%s-members:%d" (include "tailwater.fullname" .) $port -}}
  {{- $_ = set $config "memberlist" (dict "bind_port" $port "join_members" (list $seed)) -}}
{{- else if $hasBucket -}}
  {{- $_ = set $config "ingester" (dict "wal" (dict "max_mb" $usable "flush_on_shutdown" true)) -}}
{{- else -}}
  {{- /* The rest of the volume is for merges, and for deleted blocks, which stay for two hours. */ -}}
  {{- $log := max 768 (div (mul $volume 8) 100) -}}
  {{- $_ = set $config "ingester" (dict "wal" (dict "max_mb" $log)) -}}
  {{- $_ = set $storage "max_bytes" (printf "%dMB" (sub (div (mul $volume 78) 100) $log)) -}}
{{- end -}}
{{- with $storage }}{{ $_ = set $config "storage" . }}{{ end -}}

{{- if $values.ingress.enabled -}}
  {{- $scheme := ternary "http" "https" (empty $values.ingress.tls) -}}
  {{- $_ = set $server "public_url" (printf "%s://%s" $scheme (first $values.ingress.hosts)) -}}
{{- end -}}

{{- if $values.auth.enabled -}}
  {{- $auth := dict "tokens_file" "/etc/tailwater-tokens/tokens.yaml" -}}
  {{- /* A node has lines from before the installation, or from a long outage. */ -}}
  {{- $_ = set $auth "roles" (dict "node-agent" (dict "rights" (list "push" "agent" "backfill"))) -}}
  {{- /* A querier's folder ends with its pod. */ -}}
  {{- if $values.cluster.enabled }}{{ $_ = set $auth "audit_file" "stderr" }}{{ end -}}
  {{- with $values.auth.trustedProxies }}{{ $_ = set $auth "trusted_proxies" . }}{{ end -}}
  {{- if $values.auth.oidc.issuer -}}
    {{- $oidc := dict "issuer" $values.auth.oidc.issuer "client_id" $values.auth.oidc.clientId -}}
    {{- with $values.auth.oidc.roleMap }}{{ $_ = set $oidc "role_map" . }}{{ end -}}
    {{- if $values.auth.oidc.existingSecret -}}
      {{- $_ = set $oidc "client_secret_file" "/etc/tailwater-oidc/client-secret" -}}
    {{- end -}}
    {{- $_ = set $auth "oidc" $oidc -}}
  {{- end -}}
  {{- $_ = set $config "auth" $auth -}}
{{- end -}}

{{- $ruler := dict -}}
{{- with $values.rules.alertmanagers }}{{ $_ = set $ruler "alertmanager_url" (join "," .) }}{{ end -}}
{{- if $values.rules.configMaps.enabled -}}
  {{- $_ = set $ruler "poll_interval" "10s" -}}
  {{- $_ = set $config "ruler_storage" (dict "backend" "local" "local" (dict "directory" "/etc/tailwater-rules")) -}}
{{- end -}}
{{- with $ruler }}{{ $_ = set $config "ruler" . }}{{ end -}}

{{- mustMergeOverwrite (deepCopy $config) (deepCopy $values.config) | toYaml -}}
{{- end }}

{{/* The configuration of queriers, which would warn of settings for a log. */}}
{{- define "tailwater.querierConfig" -}}
{{- $config := include "tailwater.config" . | fromYaml -}}
{{- $_ := unset ($config.ingester | default dict) "wal" -}}
{{- toYaml $config -}}
{{- end }}

{{/*
The name of the ConfigMap that pods mount. Takes (list $ TEXT). Helm writes ConfigMaps first, so
under a fixed name an upgrade that then fails would leave its retention to the next restart.
*/}}
{{- define "tailwater.configName" -}}
{{- printf "%s-config-%s" (include "tailwater.fullname" (first .)) (last . | trim | sha256sum | trunc 10) -}}
{{- end }}
