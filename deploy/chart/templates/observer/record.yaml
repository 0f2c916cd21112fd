{{- $used := and (include "muster.hasObserver" .) (include "muster.recordClaim" .) (not (.Values.record).existingClaim) }}
{{- if or $used (include "muster.leftVolume" (list . "muster-record")) }}
{{- /* A claim that exists can't change its class or shrink, as an upgrade without the earlier values would ask. */}}
{{- $existing := dig "spec" dict (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "muster-record") }}
{{- $had := dig "resources" "requests" "storage" "0Gi" $existing }}
{{- $size := include "muster.recordSize" . }}
{{- if or (not (hasSuffix "Gi" $had)) (gt (trimSuffix "Gi" $had | int) (trimSuffix "Gi" $size | int)) }}{{ $size = $had }}{{ end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: muster-record
  namespace: {{ .Release.Namespace }}
  {{- include "muster.kept" . | nindent 2 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $existing.storageClassName | default (.Values.record).storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests: {storage: {{ $size }}}
{{- end }}
