{{- if and (include "muster.hasDriver" .) .Values.networkPolicy.enabled }}
# Metrics and probes, and nothing else. The kubelet reaches the driver by sockets.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-dra-driver
  namespace: {{ .Release.Namespace }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: muster-dra-driver}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: metrics}
        - {protocol: TCP, port: metrics-tls}
      {{- with .Values.networkPolicy.from }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
