{{- if and (include "muster.schedules" .) (eq .Values.certificates.source "muster") }}
# Empty: the scheduler fills it, renews what is in it, and has the API server trust it. It may read no other Secret.
# A right to create can't be given for one name, so the Secret comes with the chart.
apiVersion: v1
kind: Secret
metadata:
  name: muster-scheduler-tls
  namespace: {{ .Release.Namespace }}
type: Opaque
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-certificates
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [muster-scheduler-tls]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-certificates
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-certificates}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-scheduler}
{{- end }}
