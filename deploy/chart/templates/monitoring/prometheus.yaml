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
    - port: {{ eq $part "scheduler" | ternary "webhook" "metrics-tls" }}
      scheme: https
      # No certificate names a pod's address, and those of the driver are self-signed.
      tlsConfig: {insecureSkipVerify: true}
      {{- if ne $.Values.protect "nothing" }}
      authorization: {credentials: {name: muster-metrics-token, key: token}}
      {{- end }}
      {{- if eq $part "driver" }}
      # The labels namespace, pod and container name the pod that uses the device.
      honorLabels: true
      {{- end }}
{{- end }}
{{- end }}
{{- if and (ne .Values.protect "nothing") (not (include "muster.observes" .)) }}
---
# The account of the PodMonitors. It can only read metrics, because its token is sent to every GPU node.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-metrics
  namespace: {{ .Release.Namespace }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-metrics
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: muster-metrics}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-metrics}
---
# Kubernetes fills it with a token that lasts as long as the account.
apiVersion: v1
kind: Secret
metadata:
  name: muster-metrics-token
  namespace: {{ .Release.Namespace }}
  annotations: {kubernetes.io/service-account.name: muster-metrics}
type: kubernetes.io/service-account-token
{{- end }}
{{- end }}
