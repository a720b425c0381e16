{{- $members := include "quoit.members" . | fromJsonArray }}
{{- $commands := list (concat (list "resize" "--members") $members) }}
{{- if or (eq .Values.init "always") (and (eq .Values.init "install") .Release.IsInstall) }}
{{- $commands = prepend $commands (list "init" "--nodes" (len $members | toString) "--vnodes" (int .Values.vnodes | toString)) }}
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
---
# Moves the data away from the nodes that are to go, while their pods still run.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "quoit.fullname" . }}-leave
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
  annotations:
    # Other upgrades must not depend on a working cluster, because they may be meant to repair it.
    helm.sh/hook: pre-rollback{{ if include "quoit.mayShrink" . }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec: {{- include "quoit.job" (dict "root" . "commands" (list (concat (list "resize" "--leave-only" "--members") $members))) | nindent 2 }}
