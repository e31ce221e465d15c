{{- $_ := include "sternpost.complete" . }}
{{- $service := .Values.service }}
{{- if $service.enabled }}
{{- $isExternal := has $service.type (list "NodePort" "LoadBalancer") }}
apiVersion: v1
kind: Service
{{ include "sternpost.metadata" (list . "" dict $service.annotations) }}
spec:
  {{- include "sternpost.fields" (list . $service "type" "clusterIP" "externalIPs" "sessionAffinity" "sessionAffinityConfig") | indent 2 }}
  {{- if $isExternal }}
  {{- include "sternpost.fields" (list . $service "externalTrafficPolicy") | indent 2 }}
  {{- end }}
  {{- if eq $service.type "LoadBalancer" }}
  {{- include "sternpost.fields" (list . $service "loadBalancerIP" "loadBalancerClass" "loadBalancerSourceRanges") | indent 2 }}
  {{- end }}
  selector: {{- include "sternpost.selector" . | nindent 4 }}
  ports:
    - name: {{ default "client" $service.clientPortNameOverride }}
      port: {{ $service.ports.client }}
      targetPort: client
      {{- if and $isExternal $service.nodePorts.client }}
      nodePort: {{ $service.nodePorts.client }}
      {{- end }}
    {{- with $service.extraPorts }}
    {{- tpl (toYaml .) $ | nindent 4 }}
    {{- end }}
{{- end }}
---
apiVersion: v1
kind: Service
{{ include "sternpost.metadata" (list . "-headless" dict $service.headless.annotations) }}
spec:
  clusterIP: None
  # Pods must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "sternpost.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := .Values.containerPorts }}
    - {name: {{ get $service (print $name "PortNameOverride") | default $name }}, port: {{ $port }}, targetPort: {{ $name }} }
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
        {{- with .Values.networkPolicy.ingressNSMatchLabels }}
        - namespaceSelector:
            matchLabels: {{ include "sternpost.quoted" . }}
          podSelector:
            matchLabels: {{ include "sternpost.quoted" $.Values.networkPolicy.ingressNSPodMatchLabels }}
        {{- end }}
      {{- end }}
    {{- range .Values.networkPolicy.extraIngress }}
    - {{ include "sternpost.expanded" (list $ .) }}
    {{- end }}
{{- end }}
