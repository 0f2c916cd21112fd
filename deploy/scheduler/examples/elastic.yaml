# A gang that would like four pods and starts with two where there is no room for more. The others come when there is, as
# near to the first as possible; and a larger parallelism later makes it grow.
apiVersion: batch/v1
kind: Job
metadata:
  name: rollout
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
        muster.dev/min-member: "2"
    spec:
      restartPolicy: Never
      containers:
        - name: sample
          image: registry.k8s.io/pause:3.10
          resources:
            requests: {cpu: "8", memory: 32Gi}
            limits: {nvidia.com/gpu: 8}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
