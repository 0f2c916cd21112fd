# The model of docs/guides/shared-model.md.
apiVersion: muster.dev/v1alpha1
kind: Tenant
metadata: {name: ml}
spec: {quotas: [{nominal: 16}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: chat, namespace: ml}
spec:
  replicas: 1
  selector:
    matchLabels: {app: chat}
  template:
    metadata:
      labels: {app: chat}
    spec:
      containers:
        - name: server
          image: vllm/vllm-openai
          args:
            - meta-llama/Llama-3.3-70B-Instruct
            - --served-model-name=llama
            - --tensor-parallel-size=8
            - --enable-force-include-usage
          readinessProbe: {httpGet: {path: /health, port: 8000}}
          resources:
            limits: {nvidia.com/gpu: 8}
          volumeMounts: [{name: shm, mountPath: /dev/shm}]
      volumes: [{name: shm, emptyDir: {medium: Memory}}]
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
---
apiVersion: llm-d.ai/v1
kind: InferenceObjective
metadata: {name: urgent, namespace: ml}
spec:
  priority: 10
  poolRefs: [{name: chat}]
