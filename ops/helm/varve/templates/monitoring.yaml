{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "varve.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: admin
      interval: 15s
      # The rules expect a job for each cluster, whose name begins with `varve`.
      relabelings:
        - {targetLabel: job, replacement: varve-{{ .Release.Namespace }}-{{ .Release.Name }}}
      {{- if .Values.tlsSecretName }}
      scheme: https
      tlsConfig: {{ toJson .Values.serviceMonitor.tlsConfig }}
      {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "rules.yml" | nindent 2 }}
{{- end }}
