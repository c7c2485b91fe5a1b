{{- if .Values.ingress.enabled -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "tailwater.metadata" (list . "" "") | nindent 2 }}
  {{- include "tailwater.present" (pick .Values.ingress "annotations") | indent 2 }}
spec:
  {{- include "tailwater.present" (pick .Values.ingress "ingressClassName" "tls") | indent 2 }}
  rules:
    {{- range .Values.ingress.hosts }}
    - host: {{ quote . }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ include "tailwater.fullname" $ | quote }}, port: {name: http}}
    {{- end }}
{{- end }}
