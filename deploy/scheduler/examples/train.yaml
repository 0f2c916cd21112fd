# Two pods with eight GPUs each, which start together in one rack.
apiVersion: batch/v1
kind: Job
metadata:
  name: train
  annotations:
    muster.dev/required-level: rack
    muster.dev/safe-to-force-delete: "true"
spec:
  parallelism: 2
  completions: 2
  completionMode: Indexed
  backoffLimit: 12
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: train
          image: my-training-image
          resources:
            limits: {nvidia.com/gpu: 8}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
