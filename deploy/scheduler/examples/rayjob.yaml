# A head without GPUs and two workers with eight GPUs each. The workers start together.
apiVersion: ray.io/v1
kind: RayJob
metadata:
  name: tune
spec:
  entrypoint: python train.py
  shutdownAfterJobFinishes: true
  rayClusterSpec:
    headGroupSpec:
      template:
        spec:
          containers:
            - {name: head, image: my-ray-image}
    workerGroupSpecs:
      - groupName: gpus
        replicas: 2
        template:
          spec:
            containers:
              - name: worker
                image: my-ray-image
                resources:
                  limits: {nvidia.com/gpu: 8}
            tolerations:
              - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
