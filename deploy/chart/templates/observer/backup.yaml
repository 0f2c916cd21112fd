{{- if include "muster.hasRecordBackup" . }}
# The newest part of the record of jobs, which outlives the observer's pod if that has no persistent volume.
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-record-backup
  namespace: {{ .Release.Namespace }}
  {{- include "muster.kept" . | nindent 2 }}
{{- if include "muster.hasObserver" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-observer
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [muster-record-backup]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-observer
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-observer}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-observer}
{{- end }}
{{- end }}
