# A gang of two whole nodes, for whichever worker can start it first.
apiVersion: batch/v1
kind: Job
metadata:
  name: anywhere
  labels:
    kueue.x-k8s.io/queue-name: shared
spec:
  parallelism: 2
  completions: 2
  completionMode: Indexed
  template:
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
