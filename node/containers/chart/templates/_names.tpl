{{- define "quoit.name" -}}
{{- .Values.nameOverride | default .Chart.Name | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{/* The prefix of all names. It leaves room for a rack, because the name of a StatefulSet has at most 52 characters. */}}
{{- define "quoit.fullname" -}}
{{- $name := include "quoit.name" . -}}
{{- $full := .Values.fullnameOverride | default (contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name)) -}}
{{- if gt (len $full) 36 -}}
{{- fail (printf "the name %s has more than 36 characters: choose a shorter release name, or set fullnameOverride" $full) -}}
{{- end -}}
{{- $full -}}
{{- end -}}

{{- define "quoit.releaseLabels" -}}
app.kubernetes.io/name: {{ include "quoit.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "quoit.labels" -}}
{{ include "quoit.releaseLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Selects the nodes of all racks, but not the pods of Jobs. */}}
{{- define "quoit.nodeLabels" -}}
{{ include "quoit.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end -}}

{{/* The name that resolves to all nodes. */}}
{{- define "quoit.nodesHost" -}}
{{ include "quoit.fullname" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* A JSON list of the racks, each with its `replicas` and the name of its `statefulSet`. */}}
{{- define "quoit.racks" -}}
{{- $full := include "quoit.fullname" . -}}
{{- $racks := list -}}
{{- $names := list -}}
{{- range .Values.racks -}}
{{- if has .name $names }}{{ fail (printf "two racks have the name %s" .name) }}{{ end -}}
{{- $names = append $names .name -}}
{{- $racks = append $racks (merge (dict "statefulSet" (printf "%s-%s" $full .name)) . (dict "replicas" $.Values.replicas)) -}}
{{- end -}}
{{- $racks | default (list (dict "name" "r1" "statefulSet" $full "replicas" .Values.replicas)) | toJson -}}
{{- end -}}

{{/* A JSON list of the names of all nodes, which are the names of their pods. */}}
{{- define "quoit.members" -}}
{{- $members := list -}}
{{- range $rack := include "quoit.racks" . | fromJsonArray -}}
{{- range until (int $rack.replicas) -}}
{{- $members = append $members (printf "%s-%d" $rack.statefulSet .) -}}
{{- end -}}
{{- end -}}
{{- toJson $members -}}
{{- end -}}

{{/* A JSON list of the names in the certificate for HTTPS. `localhost` is for `kubectl port-forward`. */}}
{{- define "quoit.httpsNames" -}}
{{- $service := printf "%s.%s" (include "quoit.fullname" .) .Release.Namespace -}}
{{- $names := list (include "quoit.fullname" .) $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) -}}
{{- concat $names (list (printf "*.%s" (include "quoit.nodesHost" .)) "localhost") .Values.http.extraNames | toJson -}}
{{- end -}}

{{- define "quoit.httpsSecret" -}}
{{ .Values.http.existingSecret | default (printf "%s-https" (include "quoit.fullname" .)) }}
{{- end -}}

{{- define "quoit.issuer" -}}
{{ required "certManager.issuerRef.name is missing: name the issuer" .Values.certManager.issuerRef.name }}
{{- end -}}

{{- define "quoit.clusterId" -}}
{{ required "certManager.nodes needs clusterId: make one with `openssl rand -hex 16`" .Values.clusterId }}
{{- end -}}
