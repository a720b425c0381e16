{{- $members := include "quoit.members" . | fromJsonArray }}
{{- $commands := list (concat (list "resize" "--members") $members) }}
{{- if or (eq .Values.init "always") (and (eq .Values.init "install") .Release.IsInstall) }}
{{- $init := list "init" "--nodes" (len $members | toString) "--vnodes" (int .Values.vnodes | toString) }}
{{- with .Values.shards }}{{ $init = concat $init (list "--shards" (int . | toString)) }}{{ end }}
{{- $commands = prepend $commands $init }}
{{- end }}
{{- $spec := include "quoit.job" (dict "root" . "commands" $commands) }}
# Creates the cluster, and lets new nodes join. This is no hook: `helm install --wait` runs hooks only when the pods are
# ready, and they become ready by this Job.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed, so each version has another name.
  name: {{ include "quoit.fullname" . }}-members-{{ .Release.Revision }}-{{ sha256sum $spec | trunc 5 }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
spec: {{- nindent 2 $spec }}
{{- $mayShrink := include "quoit.mayShrink" . }}
{{- $leave := include "quoit.job" (dict "root" . "commands" (list (concat (list "resize" "--leave-only" "--members") $members))) }}
---
# Moves the data away from the nodes that are to go, while their pods still run.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quoit.fullname" . }}-leave
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback{{ if $mayShrink }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec: {{- nindent 2 $leave }}
{{- if not $mayShrink }}
---
# A Job that has outlasted Helm's timeout would still remove members that are wanted again. This one takes its place, and starts
# no pod: other upgrades must not depend on a working cluster, because they may be meant to repair it.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quoit.fullname" . }}-leave
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  completions: 0
  {{- nindent 2 $leave }}
{{- end }}
