{{/* Refuses values that cannot work together. */}}
{{- define "tailwater.checkValues" -}}
{{- $values := .Values -}}
{{- $url := include "tailwater.storageUrl" . -}}

{{- if and $url (not (regexMatch "^(s3|gs|az)://[^/]" $url)) -}}
  {{- fail "storage.url names no bucket. Write s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX." -}}
{{- end -}}
{{- if and $values.cluster.enabled (not $url) -}}
  {{- fail "A cluster needs a bucket. Set storage.url, such as s3://BUCKET/PREFIX." -}}
{{- end -}}
{{- if and $values.storage.existingSecret (not $url) -}}
  {{- fail "storage.existingSecret has the credentials of a bucket. Name the bucket in storage.url." -}}
{{- end -}}
{{- if and (or $values.storage.s3.region $values.storage.s3.endpoint) (not (hasPrefix "s3://" $url)) -}}
  {{- fail "storage.s3 applies only to an S3 bucket. Set storage.url to s3://BUCKET/PREFIX, or leave storage.s3 out." -}}
{{- end -}}
{{- if and (hasPrefix "az://" $url) (not (or $values.storage.azure.accountName $values.storage.existingSecret $values.extraEnv $values.extraEnvFrom)) -}}
  {{- fail "An Azure container needs a storage account. Set storage.azure.accountName." -}}
{{- end -}}
{{- if and $values.serviceAccount.annotations (not $values.serviceAccount.create) -}}
  {{- fail "serviceAccount.annotations needs serviceAccount.create. Set it, or annotate your own account." -}}
{{- end -}}
{{- $needsRights := or $values.rules.configMaps.enabled (include "tailwater.hasZones" .) -}}
{{- if and $needsRights (not (or $values.serviceAccount.create $values.serviceAccount.name)) -}}
  {{- fail "The permissions for zones and rules would be granted to every pod that uses the `default` service account. Set serviceAccount.name." -}}
{{- end -}}

{{- if and $values.retention (not (regexMatch "^([0-9]+[ywdh])+$" (toString $values.retention))) -}}
  {{- fail "retention is not a duration. Write it with the unit h, d, w or y, such as 30d." -}}
{{- end -}}
{{- if not (regexMatch "^[0-9A-Za-z_-][0-9A-Za-z_.-]{0,149}$" (include "tailwater.tenant" .)) -}}
  {{- fail "tenant is not a valid tenant name. Use letters, digits, _, - and dots." -}}
{{- end -}}

{{- $component := ternary "ingester" "server" $values.cluster.enabled -}}
{{- if lt (include "tailwater.mebibytes" (get $values $component).persistence.size | int64) 2048 -}}
  {{- fail (printf "%s.persistence.size must be at least 2Gi. Write it with a unit such as Gi or Ti." $component) -}}
{{- end -}}

{{- if $values.cluster.enabled -}}
  {{- $factor := dig "common" "replication_factor" $values.cluster.replicationFactor $values.config | int -}}
  {{- if lt (int $values.ingester.replicas) $factor -}}
    {{- fail (printf "The replication factor is %d. Set ingester.replicas to %d or more, or lower cluster.replicationFactor." $factor $factor) -}}
  {{- end -}}
  {{- if $values.querier.autoscaling.enabled -}}
    {{- if gt (int $values.querier.replicas) (int $values.querier.autoscaling.maxReplicas) -}}
      {{- fail "querier.replicas is the minimum number of queriers. Raise querier.autoscaling.maxReplicas to at least that number." -}}
    {{- end -}}
    {{- $resources := $values.querier.resources | default dict -}}
    {{- if not (or (dig "requests" "cpu" "" $resources) (dig "limits" "cpu" "" $resources)) -}}
      {{- fail "The autoscaler needs querier.resources.requests.cpu. Set it, or turn querier.autoscaling.enabled off." -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- if dig "server" "http_tls_config" "" $values.config -}}
  {{- fail "The probes, the ingress, the agent, Prometheus and Grafana reach the server by plain HTTP. Remove config.server.http_tls_config, and use ingress.tls or a service mesh." -}}
{{- end -}}
{{- if and $values.ingress.enabled (not $values.ingress.hosts) -}}
  {{- fail "The ingress needs a host name. Set ingress.hosts, such as [logs.example.com]." -}}
{{- end -}}

{{- $oidc := $values.auth.oidc -}}
{{- $hasOidc := or $oidc.issuer $oidc.clientId $oidc.existingSecret $oidc.roleMap -}}
{{- $hasCredentials := pick ($values.config.auth | default dict) "tokens_file" "jwt" "oidc" -}}
{{- if and (or $hasOidc $hasCredentials $values.auth.tokens) (not $values.auth.enabled) -}}
  {{- fail "Tokens and SSO need access control, which also gives the agent its token. Set auth.enabled to true." -}}
{{- end -}}
{{- if and $hasOidc (not (and $oidc.issuer $oidc.clientId)) -}}
  {{- fail "SSO needs an issuer and a client ID. Set auth.oidc.issuer and auth.oidc.clientId." -}}
{{- end -}}
{{- if and $values.auth.tokens $values.existingSecret -}}
  {{- fail "With existingSecret, the tokens are in its key tokens.yaml. Move auth.tokens there." -}}
{{- end -}}
{{- $roles := concat (list "admin" "agent" "metrics" "node-agent" "push" "read") (keys (dig "auth" "roles" dict $values.config)) -}}
{{- range concat $values.auth.tokens $oidc.roleMap -}}
  {{- if not (or .revoked (has .role $roles)) -}}
    {{- fail (printf "The role %q is unknown. Define it in config.auth.roles, or use one of: %s." .role (join ", " $roles)) -}}
  {{- end -}}
{{- end -}}

{{- if and $values.rules.configMaps.enabled (or $values.config.ruler_storage (dig "ruler" "storage" "" $values.config)) -}}
  {{- fail "Rules can have only one source. Turn rules.configMaps.enabled off, or remove the ruler's storage from config." -}}
{{- end -}}
{{- end }}

{{/* Refuses values that do not fit the cluster. Without a connection, `lookup` finds nothing. */}}
{{- define "tailwater.checkCluster" -}}
{{- $namespace := .Release.Namespace -}}
{{- if .Values.agent.enabled -}}
  {{- $level := dig "metadata" "labels" "pod-security.kubernetes.io/enforce" "privileged" (lookup "v1" "Namespace" "" $namespace) -}}
  {{- if ne $level "privileged" -}}
    {{- fail (printf "The agent mounts host directories, which the Pod Security level %q of this namespace forbids. Set agent.enabled to false, or run: kubectl label --overwrite namespace %s pod-security.kubernetes.io/enforce=privileged" $level $namespace) -}}
  {{- end -}}
{{- end -}}

{{- /* The consent names the store, so that it does not hold for the next change too. */ -}}
{{- with dig "data" "tailwater.yaml" "" (lookup "v1" "ConfigMap" $namespace (include "tailwater.fullname" .)) | fromYaml -}}
  {{- $present := dig "storage" "url" "" . | trimSuffix "/" | default "volume" -}}
  {{- $next := include "tailwater.storageUrl" $ | trimSuffix "/" | default "volume" -}}
  {{- if not (has $present (list $next (trimSuffix "/" $.Values.storage.leaveBehind))) -}}
    {{- fail (printf "The store would change from %q to %q, and queries would no longer find the earlier lines. docs/kubernetes.md shows how to copy them. To continue, set storage.leaveBehind=%s" $present $next $present) -}}
  {{- end -}}
{{- end -}}

{{- /* The limits follow the size, so they must not grow before the volumes have. */ -}}
{{- $component := ternary "ingester" "server" .Values.cluster.enabled -}}
{{- $name := print (include "tailwater.fullname" .) (ternary "-ingester" "" .Values.cluster.enabled) -}}
{{- $size := (get .Values $component).persistence.size -}}
{{- $wanted := include "tailwater.mebibytes" $size | int64 -}}
{{- $limitsStore := not (or (include "tailwater.storageUrl" .) (hasKey (.Values.config.storage | default dict) "max_bytes")) -}}
{{- $templates := dig "spec" "volumeClaimTemplates" list (lookup "apps/v1" "StatefulSet" $namespace $name) -}}
{{- range $number := until (ternary (int .Values.ingester.replicas) 1 .Values.cluster.enabled) -}}
  {{- $claim := printf "data-%s-%d" $name $number -}}
  {{- $found := lookup "v1" "PersistentVolumeClaim" $namespace $claim -}}
  {{- $present := dig "spec" "resources" "requests" "storage" "" $found -}}
  {{- $mebibytes := include "tailwater.mebibytes" $present | int64 -}}
  {{- if and $mebibytes (lt $mebibytes $wanted) -}}
    {{- fail (printf "The volume %s has only %s. Set %s.persistence.size to that, or enlarge it first: kubectl -n %s patch pvc %s -p '{\"spec\":{\"resources\":{\"requests\":{\"storage\":\"%s\"}}}}'" $claim $present $component $namespace $claim $size) -}}
  {{- end -}}
  {{- $capacity := dig "status" "capacity" "storage" "" $found -}}
  {{- $real := include "tailwater.mebibytes" $capacity | int64 -}}
  {{- if and $real (lt $real $wanted) -}}
    {{- fail (printf "The volume %s has not grown beyond %s. Wait until it has, or set %s.persistence.size back. This shows why: kubectl -n %s describe pvc %s" $claim $capacity $component $namespace $claim) -}}
  {{- end -}}
  {{- /* A claim cannot shrink, so one that has failed to grow must not prevent all upgrades. */ -}}
  {{- if and $real (lt $real $mebibytes) -}}
    {{- $present = $capacity -}}
    {{- range $templates }}{{ $present = .spec.resources.requests.storage }}{{ end -}}
    {{- $mebibytes = min $real (include "tailwater.mebibytes" $present | int64) -}}
  {{- end -}}
  {{- if and $limitsStore (gt $mebibytes $wanted) -}}
    {{- fail (printf "The volume %s has %s, and the smaller size %s would delete its oldest lines. Set server.persistence.size to %s, or choose the limit in config.storage.max_bytes." $claim $present $size $present) -}}
  {{- end -}}
{{- end -}}
{{- range $templates -}}
  {{- /* Kubernetes rewrites a size such as 2.3Gi in a unit that is unknown here. */ -}}
  {{- $mebibytes := include "tailwater.mebibytes" .spec.resources.requests.storage | int64 -}}
  {{- if and $mebibytes (ne $mebibytes $wanted) -}}
    {{- fail (printf "Kubernetes cannot change the size in a StatefulSet. Delete it without its pods, and upgrade again: kubectl -n %s delete statefulset %s --cascade=orphan" $namespace $name) -}}
  {{- end -}}
{{- end -}}
{{- end }}
