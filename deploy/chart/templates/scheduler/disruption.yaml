{{- if include "muster.schedules" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: muster-scheduler
  namespace: {{ .Release.Namespace }}
spec:
  maxUnavailable: 1
  # A replica that is not ready, for whatever reason, keeps no node from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: muster-scheduler}
{{- end }}
