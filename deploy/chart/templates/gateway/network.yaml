{{- if and (.Values.gateway).enabled .Values.networkPolicy.enabled }}
# In: gateways, the API server's webhooks, probes, metrics. From where can't be said here: gateways are in namespaces of yours.
# Out: the API server, names, and at the same ports the addresses of keys, the log's bucket and a collector of traces.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-gateway
  namespace: {{ .Release.Namespace }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: muster-gateway}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {protocol: TCP, port: http}
        - {protocol: TCP, port: envoy}
        - {protocol: TCP, port: operations}
        - {protocol: TCP, port: metrics-tls}
        {{- range $number := until (int .Values.gateway.workers) }}
        - {protocol: TCP, port: worker-{{ $number }}}
        {{- end }}
      {{- with .Values.networkPolicy.from }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
  egress:
    - ports:
        {{- range concat .Values.networkPolicy.toPorts (.Values.gateway.toPorts | default list) }}
        - {protocol: TCP, port: {{ . }}}
        {{- end }}
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
        # Policies see the port of the DNS pods, which is this one on OpenShift.
        - {protocol: UDP, port: 5353}
        - {protocol: TCP, port: 5353}
{{- end }}
