# A model server with three replicas, and a notebook.
apiVersion: apps/v1
kind: Deployment
metadata: {name: chat, namespace: serving}
spec:
  replicas: 3
  selector:
    matchLabels: {app: chat}
  template:
    metadata:
      labels: {app: chat}
    spec:
      containers:
        - name: server
          image: registry.k8s.io/pause:3.10
          resources:
            limits: {nvidia.com/gpu: 4}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
---
apiVersion: v1
kind: Pod
metadata:
  name: notebook
  namespace: notebooks
  annotations: {muster.dev/preemptible: "false"}
spec:
  containers:
    - name: notebook
      image: registry.k8s.io/pause:3.10
      resources:
        limits: {nvidia.com/gpu: 1}
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
