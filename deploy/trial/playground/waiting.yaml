# The playground's Jobs that wait: for a rack, for GPUs, and for quota.
apiVersion: batch/v1
kind: Job
metadata:
  name: rack-job
  namespace: vision
  annotations:
    muster.dev/expected-seconds: 30m
    muster.dev/required-level: rack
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
---
apiVersion: batch/v1
kind: Job
metadata:
  name: distill
  namespace: vision
  annotations:
    muster.dev/expected-seconds: 3h
spec:
  parallelism: 6
  completions: 6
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
---
apiVersion: batch/v1
kind: Job
metadata:
  name: large
  namespace: speech
  annotations:
    muster.dev/expected-seconds: 4h
spec:
  parallelism: 8
  completions: 8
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
---
apiVersion: batch/v1
kind: Job
metadata:
  name: analysis
  namespace: notebooks
  annotations:
    muster.dev/expected-seconds: 10m
spec:
  parallelism: 1
  completions: 1
  completionMode: Indexed
  template:
    spec:
      restartPolicy: Never
      nodeSelector: {node.kubernetes.io/instance-type: hgx-h100}
      containers:
        - {name: main, image: "registry.k8s.io/pause:3.10", resources: {limits: {nvidia.com/gpu: 8}}}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
