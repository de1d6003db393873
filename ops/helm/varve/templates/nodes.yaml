{{- $scheme := .Values.tlsSecretName | empty | ternary "HTTP" "HTTPS" }}
{{- $isStateless := .Values.autoscaling.enabled -}}
apiVersion: apps/v1
kind: {{ ternary "Deployment" "StatefulSet" $isStateless }}
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  {{- if not $isStateless }}
  replicas: {{ ternary 0 .Values.replicas .Values.recovery.enabled }}
  serviceName: {{ .Release.Name }}-nodes
  # No node of a cluster becomes ready alone. Upgrades still replace one pod at a time.
  podManagementPolicy: Parallel
  {{- end }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "varve.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "varve.labels" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "varve.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "varve.pod" . | nindent 6 }}
      {{- if $isStateless }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "varve.selector" . | nindent 14 }}
      {{- else if .Values.onePodPerHost }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "varve.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: varve
          {{- include "varve.container" . | nindent 10 }}
          args: [serve, --quiet]
          env:
            - {name: VARVE_CONFIG, value: /etc/varve/varve.yaml}
            {{- if or $isStateless (gt (int .Values.replicas) 1) }}
            - name: VARVE_CLUSTER_NODE
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- end }}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            {{- range $name, $port := include "varve.ports" . | fromYaml }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
          # A new node opens its admin port when it has found its cluster, for which it gets an hour.
          startupProbe:
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
      volumes:
        {{- include "varve.volumes" . | nindent 8 }}
  {{- if $isStateless }}
        - {name: data, emptyDir: {sizeLimit: {{ .Values.storage.size }}}}
  {{- else }}
  # Kubernetes refuses any change here, so the claims have no labels with a version.
  volumeClaimTemplates:
    {{- range $name, $spec := include "varve.claims" . | fromYaml }}
    - metadata: {name: {{ $name }}}
      spec: {{ toJson $spec }}
    {{- end }}
  {{- end }}
