{{- if .Values.cluster.enabled -}}
{{- $querier := .Values.querier -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "tailwater.metadata" (list . "-querier" "querier") | nindent 2 }}
spec:
  {{- if not $querier.autoscaling.enabled }}
  replicas: {{ int $querier.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {{- include "tailwater.selector" (list . "querier") | nindent 6 }}
  template: {{- include "tailwater.pod" (list . "querier") | nindent 4 }}
{{- if $querier.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "tailwater.metadata" (list . "-querier" "querier") | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ include "tailwater.fullname" . }}-querier}
  minReplicas: {{ int $querier.replicas }}
  maxReplicas: {{ int $querier.autoscaling.maxReplicas }}
  metrics:
    - type: ContainerResource
      containerResource:
        name: cpu
        container: tailwater
        target: {type: Utilization, averageUtilization: {{ int $querier.autoscaling.targetCPUUtilizationPercentage }}}
  {{- /* The tails and rules of a querier that stops move to the others. */}}
  behavior:
    scaleDown:
      policies: [{type: Pods, value: 1, periodSeconds: 300}]
{{- end }}
{{- range list "ingester" "querier" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "tailwater.metadata" (list $ (print "-" .) .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tailwater.selector" (list $ .) | nindent 6 }}
{{- end }}
{{- end }}
