{{- $_ := include "sternpost.complete" . }}
{{- $name := include "sternpost.name" . }}
{{- if and .Values.auth.rbac.create (not .Values.auth.rbac.existingSecret) }}
{{- $earlier := include "sternpost.earlierPassword" . }}
apiVersion: v1
kind: Secret
# The volumes outlive the release, and need this password.
{{ include "sternpost.metadata" (list . "" dict (dict "helm.sh/resource-policy" "keep")) }}
data:
  etcd-root-password: {{ coalesce .Values.auth.rbac.rootPassword $earlier (randAlphaNum 24) | toString | b64enc | quote }}
{{- end }}
{{- range $side := list "client" "peer" }}
{{- $tls := include "sternpost.tls" (list $ $side) | fromYaml }}
{{- if $tls.issued }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "sternpost.metadata" (list $ (print "-" $side) dict) }}
spec:
  secretName: {{ $tls.secret }}
  issuerRef: {{ toJson $.Values.certManager.issuerRef }}
  usages: [digital signature, key encipherment, server auth, client auth]
  dnsNames:
    - {{ include "sternpost.domain" $ }}
    - "*.{{ include "sternpost.domain" $ }}"
    {{- if eq $side "client" }}
    - localhost
    - {{ $name }}
    - {{ $name }}.{{ $.Release.Namespace }}
    - {{ $name }}.{{ $.Release.Namespace }}.svc
    - {{ $name }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
  ipAddresses: [127.0.0.1]
    {{- end }}
{{- end }}
{{- end }}
