{{- if .Values.recovery.enabled }}
{{- if .Values.autoscaling.enabled }}
  {{- fail "with autoscaling the pods have no volumes to recover; see docs/guides/kafka/as-log.md" }}
{{- end }}
{{- if ge (int .Values.recovery.node) (int .Values.replicas) }}
  {{- fail "recovery.node must be less than replicas, since the pods are numbered from 0" }}
{{- end }}
{{- $node := printf "%s-%d" .Release.Name (int .Values.recovery.node) }}
{{- $claims := include "varve.claims" . | fromYaml }}
{{- /* A StatefulSet without pods creates no claims, but it adopts claims with these names later. */}}
{{- range $name, $spec := $claims }}
{{- if not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print $name "-" $node)) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-{{ $node }}
  labels: {{- include "varve.selector" $ | nindent 4 }}
  # Otherwise the upgrade that starts the nodes would delete the recovered data.
  annotations: {helm.sh/resource-policy: keep}
spec: {{ toJson $spec }}
{{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # Kubernetes neither changes a job nor runs it again, so each upgrade replaces the job.
  name: {{ .Release.Name }}-recovery-{{ .Release.Revision }}
  labels:
    {{- include "varve.labels" . | nindent 4 }}
spec:
  # A failure needs an operator.
  backoffLimit: 0
  template:
    metadata:
      # With the labels of a node, this pod would belong to the Services.
      labels:
        app.kubernetes.io/name: varve-recovery
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "varve.pod" . | nindent 6 }}
      restartPolicy: Never
      # After the loss of the majority, the job starts the node's etcd, whose name is not in DNS while the node is stopped.
      hostAliases:
        - {ip: 127.0.0.1, hostnames: [{{ $node }}.{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc]}
      # Two pods on one host can mount the same volume, so the job waits until the node, or an earlier job, has stopped.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/instance: {{ .Release.Name | quote }}}
                matchExpressions: [{key: app.kubernetes.io/name, operator: In, values: [varve, varve-recovery]}]
      containers:
        - name: varve
          {{- include "varve.container" . | nindent 10 }}
          args: {{ prepend .Values.recovery.arguments "recover" | toJson }}
          env:
            - {name: VARVE_CONFIG, value: /etc/varve/varve.yaml}
            {{- if gt (int .Values.replicas) 1 }}
            - {name: VARVE_CLUSTER_NODE, value: {{ $node }}}
            {{- end }}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- include "varve.volumes" . | nindent 8 }}
        {{- range $name, $_ := $claims }}
        - {name: {{ $name }}, persistentVolumeClaim: {claimName: {{ $name }}-{{ $node }}}}
        {{- end }}
{{- end }}
