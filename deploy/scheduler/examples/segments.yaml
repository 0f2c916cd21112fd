# Four pods of four GPUs. Ranks 0 and 1 are one tensor-parallel group and share an NVLink domain, and so do ranks 2 and 3;
# the two groups may be in different ones. If your nodes lack the label nvidia.com/gpu.clique, use the level node.
apiVersion: batch/v1
kind: Job
metadata:
  name: moe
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
        muster.dev/segment-size: "2"
        muster.dev/segment-level: nvlink-domain
    spec:
      restartPolicy: Never
      containers:
        - name: train
          image: registry.k8s.io/pause:3.10
          resources:
            requests: {cpu: "8", memory: 32Gi}
            limits: {nvidia.com/gpu: 4}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
