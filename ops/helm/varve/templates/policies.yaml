{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  # With minAvailable, a single pod would block every drain of its host.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "varve.selector" . | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "varve.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "varve.selector" . | nindent 14 }}
    - from: {{- toYaml .Values.networkPolicy.clients | nindent 8 }}
      ports:
        {{- range include "varve.ports" . | fromYaml }}
        - port: {{ . }}
        {{- end }}
{{- end }}
