{{- with .Values.scheduler.decisions }}
{{- if and (include "muster.schedules" $) .storageClass (not .existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: muster-decisions
  namespace: {{ $.Release.Namespace }}
  annotations:
    # What was decided is of use after Muster is gone, too.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteMany]
  storageClassName: {{ .storageClass }}
  resources:
    requests: {storage: {{ .size }}}
{{- end }}
{{- end }}
