# This Job borrows the rest of the playground's whole H100 nodes.
apiVersion: batch/v1
kind: Job
metadata:
  name: ablation
  namespace: vision
  annotations:
    muster.dev/expected-seconds: 1h
spec:
  parallelism: 4
  completions: 4
  completionMode: Indexed
  template:
    spec:
      priorityClassName: gpu-low
      restartPolicy: Never
      nodeSelector: {node.kubernetes.io/instance-type: hgx-h100}
      containers:
        - {name: main, image: "registry.k8s.io/pause:3.10", resources: {limits: {nvidia.com/gpu: 8}}}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
