{{- $scheme := .Values.tlsSecretName | empty | ternary "HTTP" "HTTPS" }}
{{- $isStateless := .Values.autoscaling.enabled }}
{{- $claims := dict "data" .Values.storage.size }}
{{- range $name, $size := .Values.storage.disks }}{{ $_ := set $claims (print "disk-" $name) $size }}{{ end -}}
apiVersion: apps/v1
kind: {{ ternary "Deployment" "StatefulSet" $isStateless }}
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  {{- if not $isStateless }}
  replicas: {{ .Values.replicas }}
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
      # A Service named varve would set VARVE_PORT and other variables, which the node refuses as unknown keys.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ add .Values.shutdown.drainDelaySeconds .Values.shutdown.deadlineSeconds 15 }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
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
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
        # Otherwise each start would visit every file, and open the private keys to the group.
        fsGroupChangePolicy: OnRootMismatch
        {{- with .Values.podSecurityContext }}{{ toYaml . | nindent 8 }}{{ end }}
      containers:
        - name: varve
          image: "{{ required "set image.repository" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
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
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/varve}
            {{- range $name, $_ := .Values.storage.disks }}
            - {name: disk-{{ $name }}, mountPath: /srv/varve/{{ $name }}}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/varve, readOnly: true}
            {{- if .Values.secretName }}
            - {name: secrets, mountPath: /run/secrets/varve, readOnly: true}
            {{- end }}
            {{- if .Values.tlsSecretName }}
            - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: config, configMap: {name: {{ .Release.Name }}}}
        {{- with .Values.secretName }}
        - {name: secrets, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
        {{- with .Values.tlsSecretName }}
        - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
  {{- if $isStateless }}
        - {name: data, emptyDir: {sizeLimit: {{ .Values.storage.size }}}}
  {{- else }}
  # Kubernetes refuses any change here, so the claims have no labels with a version.
  volumeClaimTemplates:
    {{- range $name, $size := $claims }}
    - metadata: {name: {{ $name }}}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $size }}}}
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
    {{- end }}
  {{- end }}
