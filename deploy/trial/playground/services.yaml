# A model server with three replicas, and a notebook. Like the teams' Jobs, they leave the other types of node free.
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
      nodeSelector: {node.kubernetes.io/instance-type: hgx-h100}
      containers:
        - {name: server, image: "registry.k8s.io/pause:3.10", resources: {limits: {nvidia.com/gpu: 4}}}
---
apiVersion: v1
kind: Pod
metadata:
  name: notebook
  namespace: notebooks
  annotations: {muster.dev/preemptible: "false"}
spec:
  nodeSelector: {node.kubernetes.io/instance-type: hgx-h100}
  containers:
    - {name: notebook, image: "registry.k8s.io/pause:3.10", resources: {limits: {nvidia.com/gpu: 1}}}
