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
