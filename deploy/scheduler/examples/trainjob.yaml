# A gang of two nodes. It needs Kubeflow Trainer, with its runtime torch-distributed.
apiVersion: trainer.kubeflow.org/v1alpha1
kind: TrainJob
metadata:
  name: llama
spec:
  runtimeRef: {name: torch-distributed}
  trainer:
    image: my-training-image
    numNodes: 2
    resourcesPerNode:
      limits: {nvidia.com/gpu: 8}
