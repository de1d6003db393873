apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
data:
  varve.yaml: |
    {{- include "varve.config" . | nindent 4 }}
