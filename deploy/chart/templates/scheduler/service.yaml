{{- if include "muster.schedules" . }}
apiVersion: v1
kind: Service
metadata:
  name: muster-scheduler
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: muster-scheduler}
spec:
  selector: {app.kubernetes.io/name: muster-scheduler}
  ports:
    # For the API server: no client certificate is asked.
    - {name: webhook, port: 443, targetPort: webhook}
    # For kube-scheduler, with a client certificate.
    - {name: extender, port: 9443, targetPort: extender}
{{- end }}
