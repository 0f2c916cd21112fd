{{- if and (include "muster.observes" .) (include "muster.recordClaim" .) (not (.Values.record).existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: muster-record
  namespace: {{ .Release.Namespace }}
  annotations:
    # The record outlives mode=schedule and an uninstall.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with (.Values.record).storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests: {storage: {{ include "muster.recordSize" . }}}
{{- end }}
