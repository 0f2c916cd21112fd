# Muster finds the model servers of envoy-gateway.yaml through this InferencePool. Apply this file only if you do not
# install llm-d's router, whose chart creates the same object.
apiVersion: inference.networking.k8s.io/v1
kind: InferencePool
metadata: {name: chat, namespace: ml}
spec:
  selector: {matchLabels: {app: chat}}
  targetPorts: [{number: 8000}]
