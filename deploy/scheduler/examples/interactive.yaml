# One GPU for a shell or a notebook, for a working day. See docs/training.md.
apiVersion: v1
kind: Pod
metadata:
  name: shell
  annotations:
    muster.dev/preemptible: "false"
    muster.dev/time-limit: 8h
spec:
  restartPolicy: Never
  containers:
    - name: shell
      image: my-training-image
      command: [sleep, infinity]
      resources:
        limits: {nvidia.com/gpu: 1}
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
