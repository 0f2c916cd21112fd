# A master and a worker with eight GPUs each, which start together in one rack.
apiVersion: kubeflow.org/v1
kind: PyTorchJob
metadata:
  name: bert
  annotations:
    muster.dev/required-level: rack
    muster.dev/safe-to-force-delete: "true"
spec:
  pytorchReplicaSpecs:
    Master:
      replicas: 1
      template: &pod
        spec:
          containers:
            - name: pytorch
              image: my-training-image
              command: [torchrun, train.py]
              resources:
                limits: {nvidia.com/gpu: 8}
          tolerations:
            - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
    Worker:
      replicas: 1
      template: *pod
