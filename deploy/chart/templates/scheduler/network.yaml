{{- if and (include "muster.schedules" .) .Values.networkPolicy.enabled }}
# In: extender, webhook, probes, metrics. From where can't be said here: API server and kube-scheduler are on the host's
# network, whose addresses each cluster has of its own. The extender's port asks for a certificate.
# Out: the API server, names, a collector of traces at OTLP's port for HTTP, and Prometheus, where options name them.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-scheduler
  namespace: {{ .Release.Namespace }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: muster-scheduler}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {protocol: TCP, port: extender}
        - {protocol: TCP, port: webhook}
      {{- with .Values.networkPolicy.from }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
  egress:
    - ports:
        {{- range .Values.networkPolicy.toPorts }}
        - {protocol: TCP, port: {{ . }}}
        {{- end }}
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
        # Policies see the port of the DNS pods, which is this one on OpenShift.
        - {protocol: UDP, port: 5353}
        - {protocol: TCP, port: 5353}
{{- end }}
