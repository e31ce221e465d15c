{{- with include "sternpost.complete" . }}
# Ignored values:{{ . }}
{{- end }}
{{- include "sternpost.check" . }}
apiVersion: apps/v1
kind: StatefulSet
{{ include "sternpost.metadata" (list . "" dict) }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "sternpost.name" . }}-headless
  # No pod becomes ready before a quorum runs.
  podManagementPolicy: Parallel
  updateStrategy: {{ toJson .Values.updateStrategy }}
  selector:
    matchLabels: {{- include "sternpost.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{ include "sternpost.labels" (list . .Values.podLabels) }}
      {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" (toString .Values.containerPorts.metrics) }}
      annotations: {{ tpl (merge dict (include "sternpost.passwordChange" . | fromYaml) .Values.podAnnotations (ternary $scrape dict .Values.metrics.enabled) | toYaml) . | fromYaml | toJson }}
    spec:
      {{- include "sternpost.pod" . | nindent 6 }}
      serviceAccountName: {{ include "sternpost.account" . }}
      automountServiceAccountToken: {{ .Values.rbac.create }}
      {{- include "sternpost.fields" (list . .Values "priorityClassName" "schedulerName" "topologySpreadConstraints" "affinity") | indent 6 }}
      {{- include "sternpost.fields" (list . .Values "terminationGracePeriodSeconds" "runtimeClassName" "shareProcessNamespace" "hostAliases" "initContainers") | indent 6 }}
      {{- if not .Values.affinity }}
      affinity: {{ include "sternpost.affinity" . }}
      {{- end }}
      containers:
        - name: etcd
          {{- include "sternpost.container" . | nindent 10 }}
          command: [/usr/local/bin/sternpost]
          env:
            {{- range $name, $field := dict "MY_POD_NAME" "metadata.name" "MY_POD_IP" "status.podIP" }}
            - name: {{ $name }}
              valueFrom:
                fieldRef:
                  fieldPath: {{ $field }}
            {{- end }}
            {{- $variables := include "sternpost.variables" . | fromYaml }}
            {{- range .Values.extraEnvVars }}
            {{- $variables = omit $variables .name }}
            {{- end }}
            {{- range $name, $value := $variables }}
            {{- with $value }}
            - name: {{ $name }}
              value: {{ quote . }}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnvVars }}
            {{- tpl (toYaml .) $ | nindent 12 }}
            {{- end }}
          envFrom:
            {{- with .Values.extraEnvVarsCM }}
            - configMapRef:
                name: {{ tpl . $ | quote }}
            {{- end }}
            {{- range compact (list .Values.extraEnvVarsSecret .Values.backup.existingSecret) }}
            - secretRef:
                name: {{ tpl . $ | quote }}
            {{- end }}
          ports:
            {{- range $name, $port := .Values.containerPorts }}
            - name: {{ $name }}
              containerPort: {{ $port }}
            {{- end }}
          {{- range $name, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{- $custom := get $.Values (print "custom" (title $name)) }}
          {{- $probe := get $.Values $name }}
          {{- if or $custom $probe.enabled }}
          {{ $name }}: {{ $custom | default (set (omit $probe "enabled") "httpGet" (dict "path" $path "port" $.Values.containerPorts.metrics)) | list $ | include "sternpost.expanded" }}
          {{- end }}
          {{- end }}
          resources: {{ toJson .Values.resources }}
          {{- $secrets := dict }}
          {{- range $side := list "client" "peer" }}
          {{- $tls := include "sternpost.tls" (list $ $side) | fromYaml }}
          {{- if $tls.secret }}
          {{- $secrets = set $secrets (print $side "-certs") $tls }}
          {{- end }}
          {{- end }}
          {{- if .Values.auth.rbac.create }}
          {{- $secrets = set $secrets "password" (dict "dir" "/opt/bitnami/etcd/secrets" "secret" (include "sternpost.password" . | fromYaml).name) }}
          {{- end }}
          {{- with .Values.restore.identitySecret }}
          {{- $secrets = set $secrets "restore-identity" (dict "dir" "/opt/bitnami/etcd/restore" "secret" (tpl . $)) }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
            - {name: tmp, mountPath: /tmp}
            {{- range $name, $volume := $secrets }}
            - {name: {{ $name }}, mountPath: {{ $volume.dir }}, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- tpl (toYaml .) $ | nindent 12 }}
            {{- end }}
        {{- with .Values.sidecars }}
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- range $name, $volume := $secrets }}
        - name: {{ $name }}
          secret:
            secretName: {{ $volume.secret | quote }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- tpl (toYaml .) $ | nindent 8 }}
        {{- end }}
  {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
  {{- end }}
  volumeClaimTemplates:
  {{- if .Values.persistence.enabled }}
    {{- /* The API server adds both fields, which Argo CD would report as a difference. */}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations: {{ include "sternpost.expanded" (list . .Values.persistence.annotations) }}
      spec:
        accessModes: {{ toJson .Values.persistence.accessModes }}
        {{- with coalesce .Values.global.storageClass .Values.persistence.storageClass .Values.global.defaultStorageClass }}
        storageClassName: {{ trimAll "-" . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
        {{- include "sternpost.fields" (list . .Values.persistence "selector") | indent 8 }}
  {{- end }}
  {{- with .Values.extraVolumeClaimTemplates }}
    {{- tpl (toYaml .) $ | nindent 4 }}
  {{- end }}
