# Metrics and probes, and nothing else. The kubelet reaches the driver by sockets.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: muster-dra-driver
  namespace: muster-system
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: muster-dra-driver}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {protocol: TCP, port: metrics}
        - {protocol: TCP, port: metrics-tls}
