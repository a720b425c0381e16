{{/* The spec of a Job that runs `commands` one after the other, as the administrator. `root` is the chart's context. */}}
{{- define "quoit.job" -}}
{{- $commands := .commands -}}
{{- with .root -}}
backoffLimit: 6
{{- /* With this code, `resize` yields to somebody else's plan. Another pod would cancel that plan. */}}
podFailurePolicy:
  rules:
    - action: FailJob
      onExitCodes: { operator: In, values: [1] }
template:
  metadata:
    labels:
      {{- include "quoit.releaseLabels" . | nindent 6 }}
      app.kubernetes.io/component: job
      {{- with .Values.podLabels }}{{ toYaml . | nindent 6 }}{{ end }}
    {{- with .Values.jobs.podAnnotations }}
    annotations: {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    {{- include "quoit.pod" . | nindent 4 }}
    restartPolicy: Never
    {{- /* The commands may be interrupted at any time, and as process 1 they get no default action for SIGTERM. */}}
    terminationGracePeriodSeconds: 1
    {{- with .Values.nodeSelector }}
    nodeSelector: {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- range $field, $some := dict "initContainers" (initial $commands) "containers" (list (last $commands)) }}
    {{- if $some }}
    {{ $field }}:
      {{- range $some }}
      - name: {{ first . }}
        {{- include "quoit.container" $.root | nindent 8 }}
        args: {{ toJson . }}
        env: {{- include "quoit.administratorEnv" $.root | nindent 10 }}
        resources: {{- toYaml $.root.Values.jobs.resources | nindent 10 }}
        volumeMounts: {{- include "quoit.administratorMounts" $.root | nindent 10 }}
      {{- end }}
    {{- end }}
    {{- end }}
    volumes: {{- include "quoit.administratorVolumes" . | nindent 6 }}
{{- end -}}
{{- end -}}

{{/*
Not empty if this upgrade may remove a pod. `helm template` cannot see the present StatefulSets, and Argo CD runs hooks
before the first installation too. There, `init: never` says that the cluster exists.
*/}}
{{- define "quoit.mayShrink" -}}
{{- $wanted := dict -}}
{{- range include "quoit.racks" . | fromJsonArray }}{{ $_ := set $wanted .statefulSet .replicas }}{{ end -}}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace "" -}}
{{- if and (not $present) (eq .Values.init "never") }}unknown{{ end -}}
{{- $own := include "quoit.nodeLabels" . | fromYaml -}}
{{- range $present.items -}}
{{- $isOwn := deepEqual $own (omit (.spec.selector.matchLabels | default dict) "quoit/rack") -}}
{{- if and $isOwn (gt (int .spec.replicas) (int (get $wanted .metadata.name))) }}{{ .metadata.name }}{{ end -}}
{{- end -}}
{{- end -}}
