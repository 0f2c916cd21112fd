# Two jobs of six nodes each. The first fills the team's quota, and the second borrows.
apiVersion: batch/v1
kind: Job
metadata:
  name: pretrain
  namespace: vision
  annotations:
    muster.dev/expected-seconds: "28800"
    muster.dev/safe-to-force-delete: "true"
spec:
  parallelism: 6
  completions: 6
  completionMode: Indexed
  backoffLimit: 36
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: train
          image: busybox:1.37
          # A drained pod that exits with 0 would count as finished.
          command: [sh, -c, "trap 'exit 143' TERM; sleep 28800 & wait"]
          resources:
            limits: {nvidia.com/gpu: 8}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: ablation
  namespace: vision
  annotations:
    muster.dev/expected-seconds: "14400"
    muster.dev/safe-to-force-delete: "true"
spec:
  parallelism: 6
  completions: 6
  completionMode: Indexed
  backoffLimit: 36
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
  template:
    spec:
      priorityClassName: gpu-low
      restartPolicy: Never
      containers:
        - name: train
          image: busybox:1.37
          # A drained pod that exits with 0 would count as finished.
          command: [sh, -c, "trap 'exit 143' TERM; sleep 14400 & wait"]
          resources:
            limits: {nvidia.com/gpu: 8}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
