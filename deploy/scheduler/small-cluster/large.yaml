# A job of twelve nodes, twice the team's quota. booking.yaml reserves the nodes for it.
apiVersion: batch/v1
kind: Job
metadata:
  name: large
  namespace: vision
  annotations:
    muster.dev/expected-seconds: "36000"
    muster.dev/safe-to-force-delete: "true"
spec:
  parallelism: 12
  completions: 12
  completionMode: Indexed
  backoffLimit: 72
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
  template:
    spec:
      priorityClassName: gpu-high
      restartPolicy: Never
      containers:
        - name: train
          image: busybox:1.37
          # A drained pod that exits with 0 would count as finished.
          command: [sh, -c, "trap 'exit 143' TERM; sleep 36000 & wait"]
          resources:
            limits: {nvidia.com/gpu: 8}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
