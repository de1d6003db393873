{{/* The parts that the pod of a node and the pod of a recovery share. */}}

{{- define "varve.pod" -}}
# A Service named varve would set VARVE_PORT and other variables, which the node refuses as unknown keys.
enableServiceLinks: false
automountServiceAccountToken: false
terminationGracePeriodSeconds: {{ add .Values.shutdown.drainDelaySeconds .Values.shutdown.deadlineSeconds 15 }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
  # Otherwise each start would visit every file, and open the private keys to the group.
  fsGroupChangePolicy: OnRootMismatch
  {{- with .Values.podSecurityContext }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}

{{- define "varve.container" -}}
image: "{{ required "set image.repository" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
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
{{- end }}

{{- define "varve.volumes" -}}
- {name: tmp, emptyDir: {}}
- {name: config, configMap: {name: {{ .Release.Name }}}}
{{- with .Values.secretName }}
- {name: secrets, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
{{- end }}
{{- with .Values.tlsSecretName }}
- {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
{{- end }}
{{- end }}

{{/* The specifications of a node's claims, by name. */}}
{{- define "varve.claims" -}}
{{- $sizes := dict "data" .Values.storage.size }}
{{- range $name, $size := .Values.storage.disks }}{{ $_ := set $sizes (print "disk-" $name) $size }}{{ end }}
{{- range $name, $size := $sizes }}
{{ $name }}:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ $size }}}}
  {{- with $.Values.storage.className }}
  storageClassName: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}
