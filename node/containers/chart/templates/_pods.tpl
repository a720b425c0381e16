{{/* The parts of a pod that nodes and Jobs have in common. */}}
{{- define "quoit.pod" -}}
serviceAccountName: {{ include "quoit.fullname" . }}
automountServiceAccountToken: false
{{- /* The variables of a Service such as quoit-http would look like settings. */}}
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end -}}

{{- define "quoit.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end -}}

{{/* With the following variables, mounts and volumes, commands in a pod act as the cluster's administrator. */}}
{{- define "quoit.administratorEnv" -}}
{{- if .Values.certManager.nodes -}}
- { name: QUOIT_CLIENT, value: /etc/quoit/client }
{{- else -}}
- { name: QUOIT_SECRET_FILE, value: /etc/quoit/cluster/secret }
- { name: QUOIT_CONTACT, value: "{{ include "quoit.nodesHost" . }}:7101" }
{{- with .Values.clusterId }}
- { name: QUOIT_CLUSTER_ID, value: {{ quote . }} }
{{- end }}
{{- end -}}
{{- end -}}

{{- define "quoit.administratorMounts" -}}
- { name: cluster, mountPath: /etc/quoit/cluster, readOnly: true }
{{- if .Values.certManager.nodes }}
- { name: client, mountPath: /etc/quoit/client, readOnly: true }
- { name: administrator, mountPath: /etc/quoit/administrator, readOnly: true }
{{- end -}}
{{- end -}}

{{- define "quoit.administratorVolumes" -}}
- name: cluster
  secret:
    secretName: {{ .Values.secret.existingSecret | default (include "quoit.fullname" .) | quote }}
    items: [{ key: {{ quote .Values.secret.key }}, path: secret }]
    defaultMode: 0440
{{- if .Values.certManager.nodes }}
{{- $id := include "quoit.clusterId" . }}
- name: client
  configMap: { name: {{ include "quoit.fullname" . }}-client }
- name: administrator
  {{- include "quoit.certificateVolume" . | nindent 2 }}
      csi.cert-manager.io/dns-names: administrator.client.{{ $id }}.quoit
      csi.cert-manager.io/uri-sans: quoit://{{ $id }}/client/administrator?role=admin
{{- end -}}
{{- end -}}

{{/* A volume of cert-manager's CSI driver. The caller adds the names to its attributes. */}}
{{- define "quoit.certificateVolume" -}}
csi:
  driver: csi.cert-manager.io
  readOnly: true
  volumeAttributes:
    csi.cert-manager.io/issuer-name: {{ include "quoit.issuer" . | quote }}
    csi.cert-manager.io/issuer-kind: {{ quote .Values.certManager.issuerRef.kind }}
    csi.cert-manager.io/issuer-group: {{ quote .Values.certManager.issuerRef.group }}
    csi.cert-manager.io/key-usages: digital signature,server auth,client auth
    csi.cert-manager.io/key-encoding: PKCS8
    {{- with .Values.podSecurityContext.fsGroup }}
    csi.cert-manager.io/fs-group: {{ int . | quote }}
    {{- end }}
{{- end -}}

{{/* The settings of a node, as variables. None depends on `replicas`, so a change of size restarts no node. */}}
{{- define "quoit.settings" -}}
{{- $any := .Values.ipv6 | ternary "[::]" "0.0.0.0" -}}
{{- $node := dict "name" "$(POD_NAME)" "listen" (printf "%s:7101" $any) -}}
{{- /* Unlike the pod's name in the DNS, its address is never out of date. */ -}}
{{- $_ := set $node "advertise" (.Values.ipv6 | ternary "[$(POD_IP)]:7101" "$(POD_IP):7101") -}}
{{- $_ = set $node "zone" (printf "%s/%s" .Values.datacenter .rack.name) -}}
{{- $all := dict "node" $node "cluster" (dict "contacts" (printf "%s:7101" (include "quoit.nodesHost" .))) -}}
{{- $_ = set $all "http" (dict "listen" (printf "%s:7201" $any)) -}}
{{- if .Values.certManager.nodes -}}
{{- $_ = set $all.cluster "id" (include "quoit.clusterId" .) -}}
{{- $_ = set $all "tls" (dict "authority" "/etc/quoit/node/ca.crt" "certificate" "/etc/quoit/node/tls.crt" "key" "/etc/quoit/node/tls.key") -}}
{{- $_ = set $all "access" (dict "secret_file" "/etc/quoit/cluster/secret") -}}
{{- else -}}
{{- $_ = set $all "tls" (dict "secret_file" "/etc/quoit/cluster/secret") -}}
{{- end -}}
{{- if .Values.http.data -}}
{{- $_ = merge $all.http (dict "data" true "require_token" true "certificate" "/etc/quoit/https/tls.crt" "key" "/etc/quoit/https/tls.key") -}}
{{- $_ = set $all "s3" (dict "listen" (printf "%s:7271" $any)) -}}
{{- end -}}
{{- if .Values.backup.keySecret -}}
{{- $_ = set $all "backup" (dict "key_file" "/etc/quoit/backup/key") -}}
{{- end -}}
{{- range $section, $settings := mergeOverwrite $all (deepCopy .Values.config) -}}
{{- range $key, $value := $settings }}
- name: {{ printf "QUOIT_%s_%s" $section $key | upper | quote }}
  {{- /* Unlike toString, toJson writes large numbers without an exponent. */}}
  value: {{ (kindIs "float64" $value | ternary (toJson $value) (join "," $value)) | quote }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Fails if a pod of this rack that exists before and after the upgrade is not ready. `root` is the chart's context. */}}
{{- define "quoit.requireReady" -}}
{{- $namespace := .root.Release.Namespace -}}
{{- $name := .rack.statefulSet -}}
{{- $present := lookup "apps/v1" "StatefulSet" $namespace $name | dig "spec" "replicas" 0 -}}
{{- $unready := list -}}
{{- range until (min $present .rack.replicas | int) -}}
{{- $pod := lookup "v1" "Pod" $namespace (printf "%s-%d" $name .) -}}
{{- $isReady := false -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = not $pod.metadata.deletionTimestamp }}{{ end -}}
{{- end -}}
{{- if not $isReady }}{{ $unready = append $unready (printf "%s-%d" $name .) }}{{ end -}}
{{- end -}}
{{- with $unready -}}
{{- fail (printf "not ready: %s; an upgrade could restart another pod meanwhile, and keys would lose their quorum: wait, or set upgradeUnready=true if this upgrade is the repair" (join ", " .)) -}}
{{- end -}}
{{- end -}}
