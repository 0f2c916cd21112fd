{{- with .Values.scheduler.decisions }}
{{- $left := include "muster.leftVolume" (list $ "muster-decisions") }}
{{- if not (lookup "v1" "Namespace" "" "default") }}{{ $left = include "muster.hasSchedulerRecords" $ }}{{ end }}
{{- if and (or (include "muster.schedules" $) $left) .storageClass (not .existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: muster-decisions
  namespace: {{ $.Release.Namespace }}
  {{- include "muster.kept" . | nindent 2 }}
spec:
  accessModes: [ReadWriteMany]
  storageClassName: {{ .storageClass }}
  resources:
    requests: {storage: {{ .size }}}
{{- end }}
{{- end }}
{{- if include "muster.sendsDecisions" . }}
---
# The scheduler sends its decision log to the observer's loopback address. The name of that pod is not known here.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-scheduler-decisions
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-scheduler-decisions
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-scheduler-decisions}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-scheduler}
{{- end }}
