{{- if and (include "muster.schedules" .) (or .Values.extendedResources (eq .Values.gate "webhook")) }}
{{- if eq .Values.gate "policy" }}{{ fail "extendedResources: only the webhook makes claims of them; set gate to webhook" }}{{ end }}
# The webhook gives pods claims in the place of extended resources. The scheduler makes the templates of these claims.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scheduler-extended-resources
rules:
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaimtemplates]
    verbs: [create]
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
