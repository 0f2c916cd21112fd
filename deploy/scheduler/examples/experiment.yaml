# Two pods with eight GPUs each, for about an hour. See docs/guides/researchers.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: experiment
  annotations:
    muster.dev/expected-seconds: "3600"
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
          image: registry.k8s.io/pause:3.10
          resources:
            limits: {nvidia.com/gpu: 8}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
