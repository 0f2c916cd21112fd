# A job of six nodes, within the team's quota.
apiVersion: batch/v1
kind: Job
metadata:
  name: finetune
  namespace: speech
  annotations:
    muster.dev/expected-seconds: "7200"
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
          command: [sh, -c, "trap 'exit 143' TERM; sleep 7200 & wait"]
          resources:
            limits: {nvidia.com/gpu: 8}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
