{{- $_ := include "sternpost.complete" . }}
{{- if .Values.metrics.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "sternpost.metadata" (list . "" .Values.metrics.podMonitor.additionalLabels) }}
spec:
  selector:
    matchLabels: {{- include "sternpost.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.metrics.podMonitor.interval }}
      {{- include "sternpost.fields" (list . .Values.metrics.podMonitor "relabelings") | indent 6 }}
{{- end }}
{{- if .Values.metrics.prometheusRule.enabled }}
{{- /* The Prometheus operator names the job after the PodMonitor. */}}
{{- $job := printf "job=\"%s/%s\"" .Release.Namespace (include "sternpost.name" .) }}
{{- $runbook := "docs/operating/runbook.md" }}
{{- $rules := .Files.Get "alerts.yml" | replace "job=\"etcd\"" $job | replace $runbook (.Values.metrics.prometheusRule.runbookUrl | default $runbook) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "sternpost.metadata" (list . "" .Values.metrics.prometheusRule.additionalLabels) }}
spec:
  groups:
    {{- (fromYaml $rules).groups | toYaml | nindent 4 }}
    {{- with .Values.metrics.prometheusRule.rules }}
    - name: additional
      rules: {{- tpl (toYaml .) $ | nindent 8 }}
    {{- end }}
{{- end }}
