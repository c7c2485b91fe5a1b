{{- define "tailwater.servicePorts" -}}
- {name: http, port: 3100, targetPort: http}
{{- with (include "tailwater.config" . | fromYaml).server.otlp_grpc_listen_port }}
- {name: otlp-grpc, port: {{ int . }}, targetPort: otlp-grpc}
{{- end }}
{{- end }}

{{- $config := include "tailwater.config" . | fromYaml -}}
{{- $front := include "tailwater.front" . -}}
# The address for the web page, Grafana and other readers. It takes pushes too.
apiVersion: v1
kind: Service
metadata:
  {{- include "tailwater.metadata" (list . "" $front) | nindent 2 }}
  {{- include "tailwater.present" (pick .Values.service "annotations") | indent 2 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "tailwater.selector" (list . $front) | nindent 4 }}
  ports: {{- include "tailwater.servicePorts" . | nindent 4 }}
{{- if .Values.cluster.enabled }}
---
# The address for senders. Ingesters store pushes without forwarding them.
apiVersion: v1
kind: Service
metadata:
  {{- include "tailwater.metadata" (list . "-push" "ingester") | nindent 2 }}
spec:
  selector: {{- include "tailwater.selector" (list . "ingester") | nindent 4 }}
  ports: {{- include "tailwater.servicePorts" . | nindent 4 }}
---
# The name by which members find each other, and Prometheus finds them.
apiVersion: v1
kind: Service
metadata:
  {{- include "tailwater.metadata" (list . "-members" "members") | nindent 2 }}
spec:
  clusterIP: None
  # A member becomes ready only after it has joined.
  publishNotReadyAddresses: true
  selector: {{- include "tailwater.selector" (list . "") | nindent 4 }}
  ports:
    - {name: gossip, port: {{ int $config.memberlist.bind_port }}, targetPort: gossip, protocol: UDP}
    - {name: grpc, port: {{ int $config.server.grpc_listen_port }}, targetPort: grpc}
    - {name: http, port: {{ int $config.server.http_listen_port }}, targetPort: http}
{{- end }}
{{- range .Values.service.aliases }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "tailwater.labels" (list $ "alias") | nindent 4 }}
spec:
  selector: {{- include "tailwater.selector" (list $ $front) | nindent 4 }}
  ports:
    - {name: http, port: {{ int .port }}, targetPort: http}
{{- end }}
