# A launcher without GPUs and two workers with eight GPUs each. The workers start together.
apiVersion: kubeflow.org/v2beta1
kind: MPIJob
metadata:
  name: allreduce
  annotations:
    muster.dev/safe-to-force-delete: "true"
spec:
  slotsPerWorker: 8
  mpiReplicaSpecs:
    Launcher:
      replicas: 1
      template:
        spec:
          containers:
            - {name: launcher, image: my-mpi-image, command: [mpirun, python, train.py]}
    Worker:
      replicas: 2
      template:
        spec:
          containers:
            - name: worker
              image: my-mpi-image
              resources:
                limits: {nvidia.com/gpu: 8}
          tolerations:
            - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
