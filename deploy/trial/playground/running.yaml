# The playground's Jobs that run within their teams' quotas.
apiVersion: batch/v1
kind: Job
metadata:
  name: pretrain
  namespace: vision
  annotations:
    muster.dev/expected-seconds: 2h
    muster.dev/required-level: rack
spec:
  parallelism: 4
  completions: 4
  completionMode: Indexed
  template:
    spec:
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
  name: finetune
  namespace: speech
  annotations:
    muster.dev/expected-seconds: 45m
    muster.dev/required-level: rack
spec:
  parallelism: 4
  completions: 4
  completionMode: Indexed
  template:
    spec:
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
  name: evaluate
  namespace: vision
  annotations:
    muster.dev/expected-seconds: 20m
spec:
  parallelism: 2
  completions: 2
  completionMode: Indexed
  template:
    spec:
      restartPolicy: Never
      nodeSelector: {node.kubernetes.io/instance-type: hgx-h100}
      containers:
        - {name: main, image: "registry.k8s.io/pause:3.10", resources: {limits: {nvidia.com/gpu: 8}}}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
