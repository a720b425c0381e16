{{- $racks := include "quoit.racks" . | fromJsonArray }}
{{- /* With `Parallel`, a rolling update begins with the last pod, whatever the state of the others. */}}
{{- if and .Release.IsUpgrade (eq (len $racks) 1) (not .Values.upgradeUnready) }}
{{- include "quoit.requireReady" (dict "root" . "rack" (first $racks)) }}
{{- end }}
{{- range $rack := $racks }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $rack.statefulSet }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
spec:
  replicas: {{ $rack.replicas }}
  serviceName: {{ include "quoit.fullname" . }}-nodes
  # A starting node waits for half of the members, so no pod may wait for another to be ready.
  podManagementPolicy: Parallel
  updateStrategy:
    # StatefulSets update independently: several would stop several replicas of a key at once.
    type: {{ gt (len $racks) 1 | ternary "OnDelete" "RollingUpdate" }}
  selector:
    matchLabels:
      {{- include "quoit.nodeLabels" . | nindent 6 }}
      quoit/rack: {{ quote $rack.name }}
  template:
    metadata:
      labels:
        {{- include "quoit.nodeLabels" . | nindent 8 }}
        quoit/rack: {{ quote $rack.name }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "quoit.pod" . | nindent 6 }}
      # Services and load balancers get 21 s to drop the pod, requests in progress up to 35 s, and the delivery of hints up to 15 s.
      terminationGracePeriodSeconds: 90
      {{- $selector := merge (dict) ($rack.nodeSelector | default dict) .Values.nodeSelector }}
      {{- with $rack.zone }}{{ $_ := set $selector "topology.kubernetes.io/zone" . }}{{ end }}
      {{- with $selector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "quoit.nodeLabels" . | fromYaml)) }}
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else if eq .Values.podAntiAffinity "hard" }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $term | nindent 16 }}
        {{- end }}
      containers:
        - name: quoit
          {{- include "quoit.container" . | nindent 10 }}
          args: [serve]
          ports:
            - { name: quic, containerPort: 7101, protocol: UDP }
            - { name: http, containerPort: 7201, protocol: TCP }
            - { name: s3, containerPort: 7271, protocol: TCP }
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            {{- include "quoit.administratorEnv" . | nindent 12 }}
            {{- include "quoit.settings" (dict "Values" .Values "Release" .Release "Chart" .Chart "rack" $rack) | trim | nindent 12 }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.backup.credentialsSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          # A node answers this also while it recovers or waits to join, so it needs no startup probe.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Without `full`, an update would stop the next node before this one counts as a replica again.
          readinessProbe:
            httpGet: { path: "/readyz?full{{ if .Values.http.data }}&serving{{ end }}", port: http }
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quoit }
            - { name: temporary, mountPath: /tmp }
            {{- include "quoit.administratorMounts" . | nindent 12 }}
            {{- if .Values.certManager.nodes }}
            - { name: node, mountPath: /etc/quoit/node, readOnly: true }
            {{- end }}
            {{- if .Values.http.data }}
            - { name: https, mountPath: /etc/quoit/https, readOnly: true }
            {{- end }}
            {{- if .Values.backup.keySecret }}
            - { name: backup, mountPath: /etc/quoit/backup, readOnly: true }
            {{- end }}
      volumes:
        - { name: temporary, emptyDir: {} }
        {{- include "quoit.administratorVolumes" . | nindent 8 }}
        {{- if .Values.certManager.nodes }}
        - name: node
          {{- include "quoit.certificateVolume" . | nindent 10 }}
              csi.cert-manager.io/dns-names: ${POD_NAME}.host.{{ .Values.clusterId }}.quoit,node.{{ .Values.clusterId }}.quoit
        {{- end }}
        {{- if .Values.http.data }}
        - name: https
          secret: { secretName: {{ include "quoit.httpsSecret" . | quote }}, defaultMode: 0440 }
        {{- end }}
        {{- if .Values.backup.keySecret }}
        - name: backup
          secret:
            secretName: {{ quote .Values.backup.keySecret }}
            items: [{ key: {{ quote .Values.backup.key }}, path: key }]
            defaultMode: 0440
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $rack.storageClass | default .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
{{- end }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "quoit.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
spec:
  # One budget for all racks, so that every key keeps a quorum while hosts are drained.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quoit.nodeLabels" . | nindent 6 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "quoit.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quoit.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
