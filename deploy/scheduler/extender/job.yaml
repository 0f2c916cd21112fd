# Four pods of two GPUs, for docs/guides/extender.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: embed
spec:
  parallelism: 4
  template:
    metadata:
      labels: {app: embed}
    spec:
      schedulerName: muster-kube-scheduler
      restartPolicy: Never
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
      containers:
        - name: embed
          image: registry.k8s.io/pause:3.10
          resources:
            limits: {nvidia.com/gpu: 2, cpu: 16, memory: 128Gi}
