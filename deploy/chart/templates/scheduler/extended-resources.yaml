{{- if include "muster.schedules" . }}
{{- if and .Values.extendedResources (eq .Values.gate "policy") }}{{ fail "extendedResources: only the webhook makes claims of them; set gate to webhook" }}{{ end }}
# For pods that ask for extended resources, such as nvidia.com/gpu.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scheduler-extended-resources
rules:
  # Only its metrics say whether the API server gives such pods a toleration (ExtendedResourceToleration).
  - nonResourceURLs: [/metrics]
    verbs: [get]
  {{- if or .Values.extendedResources (include "muster.hasWebhook" .) }}
  # The webhook gives pods claims in their place. The scheduler makes the templates of these claims.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaimtemplates]
    verbs: [create]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler-extended-resources
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-scheduler-extended-resources
subjects:
  - kind: ServiceAccount
    name: muster-scheduler
    namespace: {{ .Release.Namespace }}
{{- end }}
