{{/*
Completes the values, and returns the paths of those that this chart ignores. Each template calls
this first. Templates can't read values.yaml, so defaults.yaml links to it.
*/}}
{{- define "sternpost.complete" -}}
{{- include "sternpost.completeSection" (list .Values (.Files.Get "defaults.yaml" | fromYaml) . "") -}}
{{- with .Values.terminationGracePeriodSeconds -}}
  {{- $_ := set $.Values "terminationGracePeriodSeconds" (int .) -}}
{{- end -}}
{{- range $key, $value := include "sternpost.selector" . | fromYaml -}}
  {{- if ne (toString (dig $key $value $.Values.commonLabels)) $value }} commonLabels.{{ $key }}{{ end -}}
{{- end -}}
{{- end -}}

{{/*
Takes a section of the values, its defaults, the root context and the section's path. Helm deletes
the default of an empty key. Here it gets its default back, unless the key is a switch or an optional
setting. The switches in $newerSwitches get it too, because a release may lack them:
`helm upgrade --reuse-values` never adds a key. As in Bitnami's chart, a list or a map may be given
as a template in a string.
*/}}
{{- define "sternpost.completeSection" -}}
{{- $values := first . -}}
{{- $defaults := index . 1 -}}
{{- $path := last . -}}
{{- $optional := list "resources" "podAntiAffinityPreset" "initialClusterToken" "terminationGracePeriodSeconds" -}}
{{- $newerSwitches := list "service.enabled" "auth.peerTLSRollout" -}}
{{- range $key, $default := $defaults -}}
  {{- if and (kindIs "invalid" (index $values $key)) (not (has $key $optional)) -}}
    {{- $isOff := and (kindIs "bool" $default) (not (has (print $path $key) $newerSwitches)) -}}
    {{- $_ := set $values $key (ternary false $default $isOff) -}}
  {{- end -}}
  {{- if and (kindIs "string" (index $values $key)) (or (kindIs "slice" $default) (kindIs "map" $default)) -}}
    {{- $parsed := print "value:" (tpl (index $values $key) (index $ 2) | nindent 2) | fromYaml -}}
    {{- if $parsed.Error }}{{ fail (print $path $key " is not valid YAML: " $parsed.Error) }}{{ end -}}
    {{- $_ := set $values $key (default $default $parsed.value) -}}
  {{- end -}}
  {{- $isVerbatim := regexMatch "^resources$|Probe$|SecurityContext$|^updateStrategy$" $key -}}
  {{- if and $default (kindIs "map" $default) (kindIs "map" (index $values $key)) (not $isVerbatim) -}}
    {{- include "sternpost.completeSection" (list (index $values $key) $default (index $ 2) (print $path $key ".")) -}}
  {{- end -}}
{{- end -}}
{{- range $key, $_ := $values -}}
  {{- if not (or (hasKey $defaults $key) (hasPrefix "global." $path)) }} {{ $path }}{{ $key }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Takes the root context, a section and names. Returns the fields that are set, as YAML. */}}
{{- define "sternpost.fields" -}}
{{- range $field := slice . 2 }}
{{- with get (index $ 1) $field }}
{{ $field }}: {{- tpl (toYaml .) (first $) | nindent 2 }}
{{- end }}
{{- end }}
{{- end -}}

{{/*
Takes the root context and a value. Returns the value as JSON, with its templates expanded if they
refer to the release. Other braces stay, because they may be another program's template.
*/}}
{{- define "sternpost.expanded" -}}
{{- $text := toYaml (dict "value" (last .)) -}}
{{- if regexMatch `\{\{[^}]*(\.Release\.|\.Values\.|\.Chart\.|include )` $text -}}
  {{- $text = tpl $text (first .) -}}
{{- end -}}
{{- toJson (fromYaml $text).value -}}
{{- end -}}

{{/* Refuses values of Bitnami's chart that would do harm if they were ignored. */}}
{{- define "sternpost.check" -}}
{{- include "sternpost.checkAlias" . -}}
{{- $image := print .Values.image.registry "/" .Values.image.repository ":" .Values.image.tag -}}
{{- if or (contains "bitnami" .Values.image.repository) (regexMatch `:.*-debian-|(coreos|etcd-development|k8s\.io|k8s\.gcr\.io)[/-]etcd:|/etcd:v?3\.[0-6]\.` $image) -}}
{{- fail "image names etcd: set image.registry, image.repository and image.tag to a Sternpost image" -}}
{{- else if and (.Values.disasterRecovery).enabled (not .Values.backup.url) -}}
{{- fail "disasterRecovery takes no backups in this chart: set backup.url" -}}
{{- else if and (.Values.startFromSnapshot).enabled (not .Values.restore.url) -}}
{{- fail "startFromSnapshot is not supported: mount the snapshot with extraVolumes, and set restore.url to its path" -}}
{{- else if or .Values.configuration .Values.existingConfigmap .Values.command .Values.args -}}
{{- fail "configuration, existingConfigmap, command and args are not supported: set ETCD_* variables in extraEnvVars" -}}
{{- else if (.Values.statefulset).replicaCount -}}
{{- fail "statefulset.replicaCount is now replicaCount" -}}
{{- else if and (hasKey .Values.auth.rbac "enabled") (ne .Values.auth.rbac.enabled .Values.auth.rbac.create) -}}
{{- fail "auth.rbac.enabled is now auth.rbac.create" -}}
{{- end -}}
{{- range $side, $tls := pick .Values.auth "client" "peer" -}}
  {{- if and $tls.enableAuthentication (or $tls.useAutoTLS (not $tls.secureTransport)) -}}
    {{- fail (printf "auth.%s.enableAuthentication checks no certificate with these values: use it with secureTransport and without useAutoTLS, or remove it" $side) -}}
  {{- end -}}
{{- end -}}
{{- $rbac := .Values.auth.rbac -}}
{{- if and (eq (toString $rbac.allowNoneAuthentication) "false") (not $rbac.create) (not (include "sternpost.tls" (list . "client") | fromYaml).ca) -}}
{{- fail "auth.rbac.allowNoneAuthentication=false needs auth.rbac.create, or auth.client.enableAuthentication with secureTransport and without useAutoTLS" -}}
{{- else if ne (default .Release.Namespace .Values.namespaceOverride) .Release.Namespace -}}
{{- fail "namespaceOverride is not supported: remove it, and use --namespace with the namespace of the volumes" -}}
{{- else if and .Values.service.port (ne (int .Values.service.port) (int .Values.service.ports.client)) -}}
{{- fail "service.port is now service.ports.client" -}}
{{- else if eq (toString .Values.networkPolicy.allowExternalEgress) "false" | and .Values.networkPolicy.enabled -}}
{{- fail "networkPolicy.allowExternalEgress=false is not supported: put a policy in extraDeploy that allows DNS, the members, the API server and the backup store" -}}
{{- else if or .Values.lifecycleHooks (.Values.diagnosticMode).enabled -}}
{{- fail "lifecycleHooks and diagnosticMode are not supported, because the image has no shell: use sidecars or `kubectl debug`" -}}
{{- else if contains "/opt/bitnami/scripts/" (toJson (pick .Values "customStartupProbe" "customLivenessProbe" "customReadinessProbe")) -}}
{{- fail "a custom probe runs a script that only Bitnami's image has: remove it, or use httpGet with /livez or /readyz" -}}
{{- else if regexMatch `"name":"ETCD_ROOT_PASSWORD(_FILE)?"` (toJson .Values.extraEnvVars) -}}
{{- fail "ETCD_ROOT_PASSWORD in extraEnvVars sets no password: use auth.rbac.create with auth.rbac.rootPassword or auth.rbac.existingSecret" -}}
{{- else if and $rbac.create (not (or $rbac.rootPassword $rbac.existingSecret (include "sternpost.seesCluster" .))) -}}
{{- fail "without access to the cluster, each rendering would replace root's password: set auth.rbac.existingSecret or auth.rbac.rootPassword" -}}
{{- end -}}
{{- end -}}

{{/* Empty under Argo CD and `helm template`. Helm itself needs the right to list secrets. */}}
{{- define "sternpost.seesCluster" -}}
{{- if lookup "v1" "Secret" .Release.Namespace "" }}true{{ end -}}
{{- end -}}

{{/* Bitnami's chart is named after its alias. A move from it must not start on new, empty volumes. */}}
{{- define "sternpost.checkAlias" -}}
{{- if not (or .Values.nameOverride (has .Chart.Name (list "sternpost" "etcd"))) -}}
{{- $values := dict "nameOverride" .Chart.Name "fullnameOverride" .Values.fullnameOverride -}}
{{- $aliased := include "sternpost.name" (dict "Release" .Release "Values" $values) -}}
{{- $name := include "sternpost.name" . -}}
{{- if and (ne $name $aliased) (not (lookup "apps/v1" "StatefulSet" .Release.Namespace $name)) -}}
{{- $claim := printf "data-%s-0" $aliased -}}
{{- if not (include "sternpost.seesCluster" .) -}}
{{- fail (printf "without access to the cluster, the chart can't find the volumes: set nameOverride=%s for those of Bitnami's chart (%s), or nameOverride=etcd for those of this chart (%s)" .Chart.Name $aliased $name) -}}
{{- else if or (lookup "apps/v1" "StatefulSet" .Release.Namespace $aliased) (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim) -}}
{{- fail (printf "%s has data: set nameOverride=%s to use its volumes, or nameOverride=etcd to leave them" $aliased .Chart.Name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
