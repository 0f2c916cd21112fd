# The smallest gang on the nodes of a device plugin: two pods with a GPU each, which start together or not at all.
apiVersion: batch/v1
kind: Job
metadata:
  name: first-gang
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
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
      containers:
        - name: train
          image: registry.k8s.io/pause:3.10
          resources:
            limits: {nvidia.com/gpu: 1}
