{{- define "sternpost.name" -}}
{{- $name := default "etcd" .Values.nameOverride -}}
{{- $usual := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- default $usual .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The name that resolves to all pods. */}}
{{- define "sternpost.domain" -}}
{{ include "sternpost.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "sternpost.selector" -}}
app.kubernetes.io/name: {{ default "etcd" .Values.nameOverride | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: etcd
{{- end -}}

{{/* Takes the root context and further labels. */}}
{{- define "sternpost.labels" -}}
{{- $root := first . -}}
{{- $labels := merge (include "sternpost.selector" $root | fromYaml) (last .) $root.Values.commonLabels -}}
{{- tpl (set $labels "app.kubernetes.io/managed-by" $root.Release.Service | toYaml) $root | fromYaml | toJson -}}
{{- end -}}

{{/* Takes labels, and returns them with strings as their values. */}}
{{- define "sternpost.quoted" -}}
{{- $labels := dict -}}
{{- range $key, $value := . }}{{ $_ := set $labels $key (toString $value) }}{{ end -}}
{{- toJson $labels -}}
{{- end -}}

{{/* Takes the root context and further annotations. */}}
{{- define "sternpost.annotations" -}}
{{- $common := tpl (toYaml (default dict (first .).Values.commonAnnotations)) (first .) | fromYaml -}}
{{- $own := include "sternpost.expanded" (list (first .) (default dict (last .))) | fromJson -}}
{{- merge dict $own $common | toJson -}}
{{- end -}}

{{/* Takes the root context, a suffix of the name, further labels, and optionally annotations. */}}
{{- define "sternpost.metadata" -}}
metadata:
  name: {{ include "sternpost.name" (first .) }}{{ index . 1 }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels: {{ include "sternpost.labels" (list (first .) (index . 2)) }}
  annotations: {{ include "sternpost.annotations" (list (first .) (index (append . dict) 3)) }}
{{- end -}}

{{- define "sternpost.account" -}}
{{- .Values.serviceAccount.name | default (ternary (include "sternpost.name" .) "default" .Values.serviceAccount.create) -}}
{{- end -}}

{{/* The fields that the server's and the test's containers share. */}}
{{- define "sternpost.container" -}}
{{- $path := list (default .Values.image.registry .Values.global.imageRegistry) .Values.image.repository | compact | join "/" -}}
image: "{{ $path }}:{{ default .Chart.AppVersion .Values.image.tag }}{{ with .Values.image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- if .Values.containerSecurityContext.enabled }}
securityContext: {{ include "sternpost.securityContext" (list . .Values.containerSecurityContext) }}
{{- end }}
{{- end -}}

{{/* The fields that their pods share. */}}
{{- define "sternpost.pod" -}}
# Variables such as ETCD_PORT would be taken for flags.
enableServiceLinks: false
{{- if .Values.podSecurityContext.enabled }}
securityContext: {{ include "sternpost.securityContext" (list . .Values.podSecurityContext) }}
{{- end }}
{{- include "sternpost.fields" (list . .Values "nodeSelector" "tolerations") }}
{{- with concat .Values.global.imagePullSecrets .Values.image.pullSecrets | uniq }}
imagePullSecrets:
  {{- range . }}
  - {{ include "sternpost.expanded" (list $ (ternary . (dict "name" .) (kindIs "map" .))) }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* The secret with the root password, as YAML. */}}
{{- define "sternpost.password" -}}
{{- $_ := include "sternpost.complete" . -}}
{{- $rbac := .Values.auth.rbac -}}
name: {{ tpl $rbac.existingSecret . | default (include "sternpost.name" .) | quote }}
key: {{ and $rbac.existingSecret $rbac.existingSecretPasswordKey | default "etcd-root-password" | quote }}
{{- end -}}

{{/* The root password in the chart's secret before this installation or upgrade. */}}
{{- define "sternpost.earlierPassword" -}}
{{- lookup "v1" "Secret" .Release.Namespace (include "sternpost.name" .) | dig "data" "etcd-root-password" "" | b64dec -}}
{{- end -}}

{{/*
Pod annotations, as YAML, that change with rootPassword, because only a starting pod applies it.
They name the release's revision: a checksum would let readers of pods guess the password.
*/}}
{{- define "sternpost.passwordChange" -}}
{{- $rbac := .Values.auth.rbac -}}
{{- $name := include "sternpost.name" . -}}
{{- $key := "sternpost/password-revision" -}}
{{- $revision := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "template" "metadata" "annotations" $key "" -}}
{{- if and $rbac.create $rbac.rootPassword (not $rbac.existingSecret) -}}
  {{- $earlier := include "sternpost.earlierPassword" . -}}
  {{- if and $earlier (ne $earlier (toString $rbac.rootPassword)) -}}
    {{- if $rbac.resetRootPassword -}}
      {{- $revision = .Release.Revision -}}
    {{- else if or .Release.IsUpgrade (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name)) -}}
      {{- fail (printf "auth.rbac.rootPassword differs from the password in the secret %s: set auth.rbac.resetRootPassword=true to change root's password, or remove the value" $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with $revision }}{{ $key }}: {{ quote . }}{{ end -}}
{{- end -}}

{{/* Scheme, secret and files, as YAML. Takes the root context, and "client" or "peer". */}}
{{- define "sternpost.tls" -}}
{{- $root := first . -}}
{{- $tls := get $root.Values.auth (last .) -}}
{{- $dir := printf "/opt/bitnami/etcd/certs/%s" (last .) -}}
scheme: {{ ternary "https" "http" $tls.secureTransport }}
{{- if and $tls.secureTransport (not $tls.useAutoTLS) }}
dir: {{ $dir }}
{{- if $tls.existingSecret }}
secret: {{ tpl $tls.existingSecret $root | quote }}
cert: {{ $dir }}/{{ $tls.certFilename }}
key: {{ $dir }}/{{ $tls.certKeyFilename }}
{{- else if $root.Values.certManager.issuerRef }}
issued: true
secret: {{ include "sternpost.name" $root }}-{{ last . }}-tls
cert: {{ $dir }}/tls.crt
key: {{ $dir }}/tls.key
{{- else }}
{{- fail (printf "auth.%s.secureTransport needs existingSecret, useAutoTLS or certManager.issuerRef" (last .)) }}
{{- end }}
{{- if or $tls.enableAuthentication $tls.caFilename (and (eq (last .) "peer") (not $tls.existingSecret)) }}
ca: {{ $dir }}/{{ default "ca.crt" $tls.caFilename }}
{{- else if and (eq (last .) "peer") (include "sternpost.hasPeerCA" $root) }}
defaultCa: {{ $dir }}/ca.crt
{{- end }}
{{- end }}
{{- end -}}

{{/*
Not empty if members verify each other with the ca.crt of their secret, if it has one. No public CA
signs the names of pods, so they do unless other values may provide CAs.
*/}}
{{- define "sternpost.hasPeerCA" -}}
{{- $extras := toJson (list .Values.extraEnvVars .Values.extraVolumeMounts) -}}
{{- $hasOthers := or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret (regexMatch "SSL_CERT_(FILE|DIR)|/etc/(ssl|pki)" $extras) -}}
{{- if not $hasOthers }}true{{ end -}}
{{- end -}}
