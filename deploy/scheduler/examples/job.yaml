# Four pods of eight GPUs, all at once, in one rack.
apiVersion: batch/v1
kind: Job
metadata:
  name: pretrain
  annotations:
    muster.dev/safe-to-force-delete: "true"
spec:
  parallelism: 4
  completions: 4
  completionMode: Indexed
  backoffLimit: 24
  # An eviction is no failure of the program.
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
  template:
    metadata:
      annotations:
        muster.dev/required-level: rack
    spec:
      restartPolicy: Never
      containers:
        - name: train
          image: registry.k8s.io/pause:3.10
          resources:
            requests: {cpu: "8", memory: 32Gi}
            limits: {nvidia.com/gpu: 8}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
