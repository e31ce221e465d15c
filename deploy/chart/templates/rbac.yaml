{{- $_ := include "sternpost.complete" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "sternpost.account" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "sternpost.labels" (list . .Values.serviceAccount.labels) }}
  annotations: {{ include "sternpost.annotations" (list . .Values.serviceAccount.annotations) }}
{{- end }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "sternpost.metadata" (list . "" dict) }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets, statefulsets/scale]
    resourceNames: [{{ include "sternpost.name" . }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "sternpost.metadata" (list . "" dict) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "sternpost.name" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "sternpost.account" . }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
