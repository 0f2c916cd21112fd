{{- if or (.Values.gateway).enabled (include "muster.leftRecords" (list . "muster-gateway-accounts" "Approval")) }}
# Empty: the replicas keep their shared accounts here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-gateway-accounts
  namespace: {{ .Release.Namespace }}
  {{- include "muster.kept" . | nindent 2 }}
---
# Empty: the replicas keep their private keys here. It stays as long as the audit logs that these keys sign.
apiVersion: v1
kind: Secret
metadata:
  name: muster-gateway-keys
  namespace: {{ .Release.Namespace }}
  {{- include "muster.kept" . | nindent 2 }}
type: Opaque
{{- end }}
