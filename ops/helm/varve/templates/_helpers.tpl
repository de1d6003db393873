{{/* These labels are in fields that Kubernetes cannot change. */}}
{{- define "varve.selector" -}}
app.kubernetes.io/name: varve
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "varve.labels" -}}
{{ include "varve.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The numbers of the open ports, by name. */}}
{{- define "varve.ports" -}}
{{- $all := dict "bangumi" 3000 "files" 4010 "webdav" 4080 "sync" 5379 "grpc" 7411 "tables" 7480 "kafka" 9092 -}}
admin: 7070
{{- range .Values.gateways }}
{{ . }}: {{ get $all . }}
{{- end }}
{{- end }}

{{/* The configuration that follows from the values, apart from the listeners. */}}
{{- define "varve.baseConfig" -}}
data: /var/lib/varve/data
logging: {format: json}
shutdown:
  drain_delay: {{ .Values.shutdown.drainDelaySeconds }}s
  deadline: {{ .Values.shutdown.deadlineSeconds }}s
{{- if .Values.autoscaling.enabled }}
{{- $_ := required "autoscaling needs secretName, a Secret with the keys `cluster` and `postgres`" .Values.secretName }}
event_log: {engine: kafka}
cluster:
  bootstrap: {secret_file: /run/secrets/varve/cluster}
projections:
  store: postgres
  postgres: {connection_file: /run/secrets/varve/postgres}
{{- else }}
files:
  listen: 127.0.0.1:4010
  {{- with .Values.storage.disks }}
  disks:
    {{- range $name, $_ := . }}
    {{ quote $name }}: {path: /srv/varve/{{ $name }}/chunks}
    {{- end }}
  {{- end }}
{{- if gt (int .Values.replicas) 1 }}
{{- $_ := required "a cluster needs secretName, a Secret with the key `cluster`" .Values.secretName }}
cluster:
  listen: 0.0.0.0
  bootstrap:
    name: {{ .Release.Name | quote }}
    secret_file: /run/secrets/varve/cluster
    nodes:
      {{- range until (int .Values.replicas) }}
      {{ $.Release.Name }}-{{ . }}: {{ $.Release.Name }}-{{ . }}.{{ $.Release.Name }}-nodes.{{ $.Release.Namespace }}.svc
      {{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "varve.config" -}}
{{- if hasKey .Values.config "shutdown" }}
  {{- fail "set shutdown instead of config.shutdown, so that the pod's grace period follows it" }}
{{- end }}
{{- $config := include "varve.baseConfig" . | fromYaml }}
{{- $httpSections := dict "bangumi" "bangumi" "sync" "sync" "tables" "projections" "webdav" "files" }}
{{- range $name, $port := include "varve.ports" . | fromYaml }}
  {{- $listener := dict "listen" (printf "0.0.0.0:%d" (int $port)) }}
  {{- with get $httpSections $name }}
    {{- $_ := mergeOverwrite $config (dict . (dict "http" $listener)) }}
  {{- else }}
    {{- $_ := mergeOverwrite $config (dict $name $listener) }}
  {{- end }}
{{- end }}
{{- $_ := mergeOverwrite $config .Values.config }}
{{- if .Values.autoscaling.enabled }}
  {{- if or .Values.storage.disks (dig "files" "disks" "" $config) (dig "files" "disk_root" "" $config) }}
    {{- fail "with autoscaling the pods keep nothing, so they can have no disks" }}
  {{- end }}
  {{- if or (ne $config.event_log.engine "kafka") (ne $config.projections.store "postgres") }}
    {{- fail "with autoscaling the log must be in Kafka, and the tables in PostgreSQL" }}
  {{- end }}
{{- end }}
{{- /* An entry without ports applies to each port that the entries of config.tls do not name. */}}
{{- if .Values.tlsSecretName }}
  {{- $entry := dict "certificate_file" "/run/secrets/tls/tls.crt" "key_file" "/run/secrets/tls/tls.key" }}
  {{- $_ := set $config "tls" (append ($config.tls | default list) $entry) }}
{{- end }}
{{- toYaml $config }}
{{- end }}
