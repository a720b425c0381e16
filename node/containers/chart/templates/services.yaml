# The name of this Service resolves to all nodes. It is the contact of nodes and of the client library.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quoit.fullname" . }}-nodes
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "quoit.nodeLabels" . | nindent 4 }}
  ports:
    - { name: quic, port: 7101, targetPort: quic, protocol: UDP }
{{- if .Values.http.data }}
---
# Spreads HTTPS, with the APIs of DynamoDB and S3, over the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quoit.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "quoit.nodeLabels" . | nindent 4 }}
  ports:
    - { name: https, port: {{ .Values.service.port }}, targetPort: http, protocol: TCP, appProtocol: https }
    - { name: s3, port: {{ .Values.service.s3Port | default 7271 }}, targetPort: s3, protocol: TCP, appProtocol: https }
{{- end }}
{{- if (.Values.networkPolicy).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quoit.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quoit.nodeLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "quoit.releaseLabels" . | nindent 14 }}
        {{- with .Values.networkPolicy.from }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "quoit.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quoit.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "quoit.nodeLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      {{- with .Values.podMonitor.tokenSecret }}
      authorization:
        credentials: { name: {{ quote . }}, key: token }
      {{- if $.Values.http.data }}
      scheme: https
      {{- $authority := dict "secret" (dict "name" (include "quoit.httpsSecret" $) "key" "ca.crt") }}
      {{- $server := printf "%s.%s.svc" (include "quoit.fullname" $) $.Release.Namespace }}
      tlsConfig: {{ $.Values.podMonitor.tlsConfig | default (dict "ca" $authority "serverName" $server) | toJson }}
      {{- end }}
      {{- end }}
{{- end }}
