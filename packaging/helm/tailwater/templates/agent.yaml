{{- if .Values.agent.enabled -}}
{{- $agent := .Values.agent -}}
{{- $fullname := include "tailwater.fullname" . -}}
{{- $selector := include "tailwater.selector" (list . "agent") | fromYaml -}}
{{- $annotations := deepCopy $agent.podAnnotations -}}
{{- if not .Values.serviceMonitor.enabled -}}
  {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "3101") -}}
{{- end -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "tailwater.metadata" (list . "-agent" "agent") | nindent 2 }}
spec:
  {{- /* Two agents cannot share a state file. Lines wait in the node's files meanwhile. */}}
  updateStrategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 25%}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (deepCopy $selector) $agent.podLabels | toYaml | nindent 8 }}
      {{- include "tailwater.present" (dict "annotations" $annotations) | indent 6 }}
    spec:
      serviceAccountName: {{ $fullname }}-agent
      enableServiceLinks: false
      terminationGracePeriodSeconds: 20
      {{- /* Root owns the logs, so it reads them without any capability. */}}
      {{- $context := dict "runAsUser" 0 "runAsGroup" 65532 "seccompProfile" (dict "type" "RuntimeDefault") }}
      securityContext: {{- mergeOverwrite $context ($agent.podSecurityContext | default dict) | toYaml | nindent 8 }}
      {{- include "tailwater.present" (pick .Values "imagePullSecrets") | indent 6 }}
      {{- include "tailwater.present" (pick $agent "priorityClassName" "nodeSelector" "tolerations" "affinity") | indent 6 }}
      containers:
        - name: agent
          {{- include "tailwater.container" . | nindent 10 }}
          args:
            - agent
            - "pods:"
            - --addr={{ include "tailwater.pushUrl" . }}
            - {{ print "--org-id=" (include "tailwater.tenant" .) | quote }}
            - --state=/var/lib/tailwater/agent.state
            {{- if not (contains "--metrics-listen" (toString $agent.extraArgs)) }}
            - "--metrics-listen=[::]:3101"
            {{- end }}
            {{- if .Values.auth.enabled }}
            - --bearer-token-file=/etc/tailwater-token/token
            {{- end }}
            {{- range $agent.extraArgs }}
            - {{ include "tailwater.text" . | toJson }}
            {{- end }}
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            {{- with $agent.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: http, containerPort: 3101}
          readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 5, timeoutSeconds: 3}
          livenessProbe: {tcpSocket: {port: http}, periodSeconds: 10, failureThreshold: 6}
          resources: {{- toYaml $agent.resources | nindent 12 }}
          volumeMounts:
            - {name: logs, mountPath: /var/log/pods, readOnly: true}
            - {name: state, mountPath: /var/lib/tailwater}
            {{- if .Values.auth.enabled }}
            - {name: token, mountPath: /etc/tailwater-token, readOnly: true}
            {{- end }}
            {{- with $agent.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: logs
          hostPath: {path: /var/log/pods, type: Directory}
        {{- /* The positions outlast the pod and the release. */}}
        - name: state
          hostPath: {path: /var/lib/tailwater-agent/{{ .Release.Namespace }}/{{ $fullname }}, type: DirectoryOrCreate}
        {{- if .Values.auth.enabled }}
        - name: token
          secret:
            secretName: {{ include "tailwater.secretName" . | quote }}
            items: [{key: agent-token, path: token}]
            defaultMode: 256 # 0400
        {{- end }}
        {{- with $agent.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "tailwater.metadata" (list . "-agent" "agent") | nindent 2 }}
{{- include "tailwater.right" (list . (print $fullname "-agent") "agent" "ClusterRole" "pods" "list, watch") }}
{{- if .Values.serviceMonitor.enabled }}
---
# The name by which Prometheus finds the agents.
apiVersion: v1
kind: Service
metadata:
  {{- include "tailwater.metadata" (list . "-agent" "agent") | nindent 2 }}
spec:
  clusterIP: None
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    - {name: http, port: 3101, targetPort: http}
{{- end }}
{{- end }}
