# A Job of one minute. It fits in its team's quota, so it takes GPUs back from a borrower.
apiVersion: batch/v1
kind: Job
metadata:
  name: transcribe
  namespace: speech
  annotations:
    muster.dev/expected-seconds: 1m
spec:
  parallelism: 2
  completions: 2
  completionMode: Indexed
  template:
    spec:
      restartPolicy: Never
      nodeSelector: {node.kubernetes.io/instance-type: hgx-h100}
      containers:
        - {name: main, image: "registry.k8s.io/pause:3.10", resources: {limits: {nvidia.com/gpu: 8}}}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
