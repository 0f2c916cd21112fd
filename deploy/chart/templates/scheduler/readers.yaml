{{- if include "muster.schedules" . }}
# Whether a reader's token is good, and what it may read.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler-readers
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:auth-delegator
subjects:
  - kind: ServiceAccount
    name: muster-scheduler
    namespace: {{ .Release.Namespace }}
---
# Tokens of this account open what --protect closes. It may do nothing else.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-reader
  namespace: {{ .Release.Namespace }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-reader
rules:
  - nonResourceURLs: [/explain/*, /metrics]
    verbs: [get, post]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-reader
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-reader
subjects:
  - kind: ServiceAccount
    name: muster-reader
    namespace: {{ .Release.Namespace }}
{{- end }}
