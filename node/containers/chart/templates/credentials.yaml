{{- $name := include "quoit.fullname" . }}
{{- if not .Values.secret.existingSecret }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace $name).data }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
  annotations:
    # The volumes outlast an uninstall too, and belong to this secret.
    helm.sh/resource-policy: keep
data:
  {{- if $kept }}
  {{- toYaml $kept | nindent 2 }}
  {{- else }}
  {{ quote .Values.secret.key }}: {{ randBytes 32 | sha256sum | b64enc }}
  {{- end }}
{{- end }}

{{- if and .Values.http.data (not .Values.http.existingSecret) }}
{{- $names := include "quoit.httpsNames" . | fromJsonArray }}
{{- if .Values.certManager.https }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-https
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-https
  dnsNames: {{- toYaml $names | nindent 4 }}
  privateKey: { algorithm: ECDSA }
  issuerRef:
    name: {{ include "quoit.issuer" . | quote }}
    kind: {{ quote .Values.certManager.issuerRef.kind }}
    group: {{ quote .Values.certManager.issuerRef.group }}
{{- else }}
{{- $present := lookup "v1" "Secret" .Release.Namespace (printf "%s-https" $name) }}
{{- $wanted := uniq $names | sortAlpha | join " " }}
{{- $issued := dig "metadata" "annotations" "quoit/names" $wanted $present }}
{{- /* The authority's key is not kept, so another certificate has another authority. Applications would refuse it. */}}
{{- if ne $issued $wanted }}
{{- fail (printf "the certificate for HTTPS has the names %q, and not %q: restore http.extraNames; or delete the Secret %s-https, repeat the upgrade, and let applications trust the new authority" $issued $wanted $name) }}
{{- end }}
{{- $files := $present.data }}
{{- if not $files }}
{{- $authority := genCAWithKey "quoit authority for HTTPS" 3650 (genPrivateKey "ecdsa") }}
{{- $server := genSignedCertWithKey $name nil $names 3650 $authority (genPrivateKey "ecdsa") }}
{{- $files = dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $server.Cert) "tls.key" (b64enc $server.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-https
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
  annotations:
    quoit/names: {{ quote $wanted }}
type: kubernetes.io/tls
data: {{- toYaml $files | nindent 2 }}
---
# What applications must trust, without the private key.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-authority
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
data:
  ca.crt: {{ get $files "ca.crt" | b64dec | quote }}
{{- end }}
{{- end }}

{{- if .Values.certManager.nodes }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-client
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
data:
  client.toml: |
    cluster = "{{ include "quoit.clusterId" . }}"
    contact_points = ["{{ include "quoit.nodesHost" . }}:7101"]
    authority = "/etc/quoit/administrator/ca.crt"
    certificate = "/etc/quoit/administrator/tls.crt"
    key = "/etc/quoit/administrator/tls.key"
{{- end }}
