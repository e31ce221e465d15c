{{/* The server's variables, as YAML. Empty ones are left out later. */}}
{{- define "sternpost.variables" -}}
{{- $ports := .Values.containerPorts -}}
{{- $domain := include "sternpost.domain" . -}}
{{- $client := include "sternpost.tls" (list . "client") | fromYaml -}}
{{- $peer := include "sternpost.tls" (list . "peer") | fromYaml -}}
ETCD_NAME: $(MY_POD_NAME)
ETCD_DATA_DIR: /bitnami/etcd/data
ETCD_LOG_LEVEL: {{ .Values.logLevel | quote }}
ETCD_LISTEN_CLIENT_URLS: {{ $client.scheme }}://0.0.0.0:{{ $ports.client }}
ETCD_LISTEN_PEER_URLS: {{ $peer.scheme }}://0.0.0.0:{{ $ports.peer }}
ETCD_LISTEN_METRICS_URLS: http://0.0.0.0:{{ $ports.metrics }}
ETCD_ADVERTISE_CLIENT_URLS: {{ $client.scheme }}://$(MY_POD_NAME).{{ $domain }}:{{ $ports.client }}
ETCD_INITIAL_ADVERTISE_PEER_URLS: {{ $peer.scheme }}://$(MY_POD_NAME).{{ $domain }}:{{ $ports.peer }}
ETCD_INITIAL_CLUSTER_TOKEN: {{ .Values.initialClusterToken | quote }}
ETCD_AUTO_COMPACTION_MODE: {{ .Values.autoCompactionMode | quote }}
ETCD_AUTO_COMPACTION_RETENTION: {{ toJson .Values.autoCompactionRetention | trimAll "\"" | quote }}
ETCD_STERNPOST_JOIN: {{ $peer.scheme }}://{{ $domain }}:{{ $ports.peer }}
ETCD_STERNPOST_REPLACE_LOST_MEMBERS: {{ .Values.replaceLostMembers | quote }}
{{- if .Values.auth.peer.secureTransport }}
ETCD_STERNPOST_PEER_TLS_ROLLOUT: {{ .Values.auth.peerTLSRollout }}
{{- end }}
{{- if .Values.rbac.create }}
ETCD_STERNPOST_STATEFULSET: {{ include "sternpost.name" . | quote }}
{{- else }}
ETCD_STERNPOST_CLUSTER_SIZE: {{ max 1 .Values.replicaCount | quote }}
{{- end }}
{{- if .Values.auth.rbac.create }}
ETCD_STERNPOST_ROOT_PASSWORD_FILE: /opt/bitnami/etcd/secrets/{{ (include "sternpost.password" . | fromYaml).key }}
ETCD_STERNPOST_RESET_ROOT_PASSWORD: {{ .Values.auth.rbac.resetRootPassword }}
{{- end }}
ETCD_STERNPOST_BACKUP_URL: {{ .Values.backup.url | quote }}
ETCD_STERNPOST_BACKUP_SCHEDULE: {{ .Values.backup.schedule | quote }}
ETCD_STERNPOST_BACKUP_RETENTION: {{ .Values.backup.retention | quote }}
ETCD_STERNPOST_BACKUP_ARCHIVE_INTERVAL: {{ .Values.backup.archiveInterval | quote }}
{{- if .Values.backup.compress }}
ETCD_STERNPOST_BACKUP_COMPRESS: "true"
{{- end }}
ETCD_STERNPOST_BACKUP_RECIPIENTS: {{ join "," .Values.backup.recipients | quote }}
{{- if .Values.backup.url }}
ETCD_STERNPOST_IF_BACKUPS_EXIST: {{ .Values.restore.ifBackupsExist }}
{{- end }}
ETCD_STERNPOST_RESTORE_URL: {{ .Values.restore.url | quote }}
ETCD_STERNPOST_RESTORE_OPTIONS: {{ include "sternpost.restoreOptions" .Values.restore | quote }}
{{- range $side, $prefix := dict "client" "ETCD" "peer" "ETCD_PEER" }}
{{- $tls := include "sternpost.tls" (list $ $side) | fromYaml }}
{{- if $tls.secret }}
{{ $prefix }}_CERT_FILE: {{ $tls.cert }}
{{ $prefix }}_KEY_FILE: {{ $tls.key }}
{{ $prefix }}_TRUSTED_CA_FILE: {{ $tls.ca | quote }}
{{- with $tls.defaultCa }}
ETCD_STERNPOST_PEER_DEFAULT_CA_FILE: {{ . | quote }}
{{- end }}
{{ $prefix }}_CLIENT_CERT_AUTH: {{ (get $.Values.auth $side).enableAuthentication | quote }}
{{- else if eq $tls.scheme "https" }}
{{ $prefix }}_AUTO_TLS: "true"
{{- end }}
{{- end }}
{{- end -}}

{{/* Takes the section restore. Returns flags of `snapshot restore`, separated by commas. */}}
{{- define "sternpost.restoreOptions" -}}
{{- $goals := compact (list .point .revision .time) -}}
{{- if or (gt (len $goals) 1) (and .point .timeline) -}}
{{- fail "set only one of restore.point, restore.revision and restore.time, and no restore.timeline with a point" -}}
{{- else if and (or $goals .timeline) (not .url) -}}
{{- fail "restore.point, restore.revision, restore.time and restore.timeline need restore.url" -}}
{{- end -}}
{{- $options := list (and .bumpRevision "mark-compacted") (and .keepRevision "raise-revision=false") (and .identitySecret "identity=/opt/bitnami/etcd/restore/identity") -}}
{{- range $flag, $value := dict "at-point" .point "at-revision" .revision "at-time" .time "timeline" .timeline "bump-revision" .bumpRevision -}}
  {{- $options = append $options (and $value (print $flag "=" (toJson $value | trimAll "\""))) -}}
{{- end -}}
{{- compact $options | join "," -}}
{{- end -}}
