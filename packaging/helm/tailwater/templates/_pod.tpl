{{- define "tailwater.container" -}}
image: {{ include "tailwater.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Prints those entries of a map that are not empty. */}}
{{- define "tailwater.present" -}}
{{- range $key, $value := . }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* The container that copies rules from ConfigMaps. Takes (list $ FLAG...). */}}
{{- define "tailwater.rulesContainer" -}}
{{- $ := first . -}}
{{- $maps := $.Values.rules.configMaps -}}
{{ include "tailwater.container" $ }}
args:
  - rules
  - mirror
  - /etc/tailwater-rules
  - {{ print "--selector=" $maps.selector | quote }}
  - {{ print "--folder-annotation=" $maps.folderAnnotation | quote }}
  - {{ print "--tenant=" (include "tailwater.tenant" $) | quote }}
  {{- if $maps.allNamespaces }}
  - --all-namespaces
  {{- range prepend $maps.trustedNamespaces $.Release.Namespace }}
  - {{ print "--trusted-namespace=" . | quote }}
  {{- end }}
  {{- end }}
  {{- range rest . }}
  - {{ . }}
  {{- end }}
resources: {{- toYaml $maps.resources | nindent 2 }}
volumeMounts:
  - {name: rules, mountPath: /etc/tailwater-rules}
  - {name: kubernetes, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}

{{/* The template of the pods of a server, an ingester or a querier. Takes (list $ COMPONENT). */}}
{{- define "tailwater.pod" -}}
{{- $ := first . -}}
{{- $component := last . -}}
{{- $values := $.Values -}}
{{- $own := get $values $component -}}
{{- $isMember := $values.cluster.enabled -}}
{{- $hasRules := $values.rules.configMaps.enabled -}}
{{- $hasZones := and (eq $component "ingester") (include "tailwater.hasZones" $) -}}
{{- $text := include (ternary "tailwater.querierConfig" "tailwater.config" (eq $component "querier")) $ -}}
{{- $config := fromYaml $text -}}
{{- $port := int $config.server.http_listen_port -}}
{{- $selector := include "tailwater.selector" . | fromYaml -}}

{{- $labels := merge (deepCopy $selector) $values.podLabels -}}
{{- if hasKey $values.serviceAccount.annotations "azure.workload.identity/client-id" -}}
  {{- $_ := set $labels "azure.workload.identity/use" "true" -}}
{{- end -}}
{{- $annotations := dict "checksum/config" (sha256sum $text) "kubectl.kubernetes.io/default-container" "tailwater" -}}
{{- /* A member that started later with a new secret would not hear the others. */ -}}
{{- if include "tailwater.needsClusterSecret" $ -}}
  {{- $secret := get (include "tailwater.secrets" $ | fromYaml) "cluster-secret" -}}
  {{- with $values.existingSecret -}}
    {{- $secret = dig "data" "cluster-secret" "" (lookup "v1" "Secret" $.Release.Namespace .) | b64dec -}}
  {{- end -}}
  {{- $_ := set $annotations "checksum/cluster-secret" (sha256sum $secret | trunc 8) -}}
{{- end -}}
{{- /* A pod gets its workload identity when it is created. */ -}}
{{- with $values.serviceAccount.annotations -}}
  {{- $_ := set $annotations "checksum/account" (toYaml . | sha256sum) -}}
{{- end -}}
{{- if not (or $values.serviceMonitor.enabled $values.auth.enabled) -}}
  {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" (toString $port)) -}}
{{- end -}}

{{- /* Both copies of a line on one machine would be lost together. */ -}}
{{- $affinity := deepCopy $own.affinity -}}
{{- if and (eq $component "ingester") (not (hasKey $affinity "podAntiAffinity")) -}}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) -}}
  {{- $hard := dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term) -}}
  {{- $soft := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) -}}
  {{- $_ := set $affinity "podAntiAffinity" (ternary $hard $soft (eq $own.podAntiAffinity "hard")) -}}
{{- end -}}

{{- /* Templates can read a duration only by adding it to a time. */ -}}
{{- $now := now -}}
{{- $shutdown := sub (mustDateModify $config.server.graceful_shutdown_timeout $now | unixEpoch) (unixEpoch $now) -}}
metadata:
  labels: {{- toYaml $labels | nindent 4 }}
  annotations: {{- mergeOverwrite $annotations $values.podAnnotations | toYaml | nindent 4 }}
spec:
  serviceAccountName: {{ include "tailwater.serviceAccountName" $ | quote }}
  automountServiceAccountToken: false
  {{- /* The variables of services would begin with TAILWATER_, like those of settings. */}}
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ add $shutdown (ternary 20 10 $isMember) }}
  securityContext: {{- toYaml $values.podSecurityContext | nindent 4 }}
  {{- include "tailwater.present" (pick $values "imagePullSecrets" "priorityClassName") | indent 2 }}
  {{- include "tailwater.present" (dict "nodeSelector" $own.nodeSelector "tolerations" $own.tolerations "affinity" $affinity) | indent 2 }}
  {{- if or $hasZones (eq $component "querier") }}
  topologySpreadConstraints:
    - topologyKey: {{ $own.zoneLabel | default "kubernetes.io/hostname" | quote }}
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- toYaml $selector | nindent 10 }}
  {{- end }}
  {{- if $hasRules }}
  {{- /* A ruler that began with an empty folder would take its rules for deleted. */}}
  initContainers:
    - name: first-rules
      {{- include "tailwater.rulesContainer" (list $ "--once") | nindent 6 }}
  {{- end }}
  containers:
    - name: tailwater
      {{- include "tailwater.container" $ | nindent 6 }}
      args:
        - serve
        - --config
        - /etc/tailwater/tailwater.yaml
        {{- if $isMember }}
        - --target
        - {{ $component }}
        {{- end }}
        {{- if $hasZones }}
        - {{ print "--zone-label=" $own.zoneLabel | quote }}
        {{- end }}
      {{- $sources := $values.extraEnvFrom }}
      {{- with $values.storage.existingSecret }}
        {{- $sources = prepend $sources (dict "secretRef" (dict "name" .)) }}
      {{- end }}
      {{- include "tailwater.present" (dict "envFrom" $sources) | indent 6 }}
      {{- if or $isMember $values.storage.azure.accountName $values.extraEnv }}
      env:
        {{- if $isMember }}
        - name: TAILWATER_MEMBERLIST_NODE_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: TAILWATER_COMMON_INSTANCE_ADDR
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        {{- end }}
        {{- if include "tailwater.needsClusterSecret" $ }}
        - name: TAILWATER_CLUSTER_SECRET
          valueFrom: {secretKeyRef: {name: {{ include "tailwater.secretName" $ | quote }}, key: cluster-secret}}
        {{- end }}
        {{- if $hasZones }}
        - name: NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        {{- end }}
        {{- with $values.storage.azure.accountName }}
        - {name: AZURE_STORAGE_ACCOUNT_NAME, value: {{ quote . }}}
        {{- end }}
        {{- with $values.extraEnv }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- end }}
      ports:
        - {name: http, containerPort: {{ $port }}}
        {{- with $config.server.otlp_grpc_listen_port }}
        - {name: otlp-grpc, containerPort: {{ int . }}}
        {{- end }}
        {{- if $isMember }}
        - {name: grpc, containerPort: {{ int $config.server.grpc_listen_port }}}
        - {name: gossip, containerPort: {{ int $config.memberlist.bind_port }}, protocol: UDP}
        {{- end }}
      {{- if ne $component "querier" }}
      {{- /* A long log takes minutes to open. */}}
      startupProbe: {tcpSocket: {port: http}, periodSeconds: 2, failureThreshold: 900}
      {{- end }}
      {{- /* An update stops the next ingester when this one is ready, so that includes the replicas. */}}
      readinessProbe:
        httpGet: {path: {{ ternary "/ready?replicated=true" "/ready" (eq $component "ingester") | quote }}, port: http}
        periodSeconds: 5
        timeoutSeconds: 3
      {{- /* A restart does not help a server that is not ready, so this probe only connects. */}}
      livenessProbe: {tcpSocket: {port: http}, periodSeconds: 10, failureThreshold: 6}
      {{- if $isMember }}
      {{- /* The pause lets services drop the pod before it stops listening. */}}
      lifecycle:
        preStop: {sleep: {seconds: 5}}
      {{- end }}
      resources: {{- toYaml $own.resources | nindent 8 }}
      volumeMounts:
        - {name: config, mountPath: /etc/tailwater, readOnly: true}
        - {name: data, mountPath: {{ quote $config.data_dir }}}
        {{- if $values.auth.enabled }}
        - {name: tokens, mountPath: /etc/tailwater-tokens, readOnly: true}
        {{- end }}
        {{- if $values.auth.oidc.existingSecret }}
        - {name: oidc, mountPath: /etc/tailwater-oidc, readOnly: true}
        {{- end }}
        {{- if $hasRules }}
        - {name: rules, mountPath: /etc/tailwater-rules, readOnly: true}
        {{- end }}
        {{- if $hasZones }}
        - {name: kubernetes, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- end }}
        {{- with $values.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
    {{- if $hasRules }}
    - name: rules
      {{- include "tailwater.rulesContainer" (list $) | nindent 6 }}
    {{- end }}
  volumes:
    - name: config
      configMap:
        name: {{ include "tailwater.configName" (list $ $text) | quote }}
    {{- if eq $component "querier" }}
    {{- /* Sessions and the public keys of cookies. */}}
    - {name: data, emptyDir: {}}
    {{- end }}
    {{- if $values.auth.enabled }}
    - name: tokens
      secret:
        secretName: {{ include "tailwater.secretName" $ | quote }}
        items: [{key: tokens.yaml, path: tokens.yaml}]
        defaultMode: 288 # 0440
    {{- end }}
    {{- with $values.auth.oidc.existingSecret }}
    - name: oidc
      secret:
        secretName: {{ quote . }}
        items: [{key: client-secret, path: client-secret}]
        defaultMode: 288 # 0440
    {{- end }}
    {{- if $hasRules }}
    - {name: rules, emptyDir: {}}
    {{- end }}
    {{- if or $hasRules $hasZones }}
    {{- /* The usual credentials of a pod, for only those containers that need them. */}}
    - name: kubernetes
      projected:
        sources:
          - serviceAccountToken: {path: token}
          - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
          - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
    {{- end }}
    {{- with $values.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
