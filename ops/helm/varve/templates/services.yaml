apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "varve.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := include "varve.ports" . | fromYaml }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels:
    {{- include "varve.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # The nodes have to find each other in order to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "varve.selector" . | nindent 4 }}
  ports:
    - {name: admin, port: 7070, targetPort: admin}
