{{- if .Values.monitoring.operator }}
{{- $parts := dict "scheduler" (include "muster.schedules" .) "driver" (include "muster.hasDriver" .) "gateway" (.Values.gateway).enabled }}
{{- range $part, $enabled := set $parts "common" (values $parts | compact) }}
{{- if $enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: muster-{{ $part }}
  namespace: {{ $.Release.Namespace }}
  {{- with $.Values.monitoring.labels }}
  labels: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
{{ $.Files.Get (printf "files/%s-alerts.yaml" $part) | indent 2 }}
{{- end }}
{{- if and $enabled (ne $part "common") }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: muster-{{ $part }}
  namespace: {{ $.Release.Namespace }}
  {{- with $.Values.monitoring.labels }}
  labels: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: muster-{{ eq $part "driver" | ternary "dra-driver" $part }}}
  podMetricsEndpoints:
    {{- if eq $part "driver" }}
    # The labels namespace, pod and container name the pod that uses the device.
    - {port: metrics, honorLabels: true}
    {{- else if eq $part "gateway" }}
    - {port: operations}
    {{- else }}
    # The certificate names the Service; Prometheus asks each pod.
    - port: webhook
      scheme: https
      tlsConfig: {insecureSkipVerify: true}
      {{- if eq $.Values.protect "all" }}
      authorization: {credentials: {name: muster-reader-token, key: token}}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- if and (include "muster.schedules" .) (eq .Values.protect "all") }}
---
# Kubernetes fills it with a token that lasts as long as the account.
apiVersion: v1
kind: Secret
metadata:
  name: muster-reader-token
  namespace: {{ .Release.Namespace }}
  annotations: {kubernetes.io/service-account.name: muster-reader}
type: kubernetes.io/service-account-token
{{- end }}
{{- end }}
