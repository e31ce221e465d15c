apiVersion: v1
kind: Service
{{ include "sternpost.metadata" (list . "" dict) }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "sternpost.selector" . | nindent 4 }}
  ports:
    - {name: client, port: {{ .Values.service.ports.client }}, targetPort: client}
---
apiVersion: v1
kind: Service
{{ include "sternpost.metadata" (list . "-headless" dict) }}
spec:
  clusterIP: None
  # Pods must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "sternpost.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := .Values.containerPorts }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }} }
    {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "sternpost.metadata" (list . "" dict) }}
spec:
  podSelector:
    matchLabels: {{- include "sternpost.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "sternpost.selector" . | nindent 14 }}
    - ports:
        - port: {{ .Values.containerPorts.metrics }}
    - ports:
        - port: {{ .Values.containerPorts.client }}
      {{- if not .Values.networkPolicy.allowExternal }}
      from:
        - podSelector:
            matchLabels:
              {{ include "sternpost.name" . }}-client: "true"
      {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
