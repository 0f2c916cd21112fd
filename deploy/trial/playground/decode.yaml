# A decode server, as manifests for NVIDIA's device plugin and the shared RDMA plugin write it.
apiVersion: apps/v1
kind: Deployment
metadata: {name: decode, namespace: ml}
spec:
  selector: {matchLabels: {app: decode}}
  template:
    metadata: {labels: {app: decode}}
    spec:
      nodeSelector: {node.kubernetes.io/instance-type: hgx-h200}
      containers:
        - name: server
          image: "registry.k8s.io/pause:3.10"
          resources:
            requests: {nvidia.com/gpu: 2, rdma/ib: 1}
            limits: {nvidia.com/gpu: 2, rdma/ib: 1}
