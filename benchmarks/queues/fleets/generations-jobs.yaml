# Few jobs select a GPU model, and none declares its run time.
apiVersion: muster.dev/v1alpha1
kind: Workload
metadata:
  name: generations
spec:
  jobs: 1500
  fleetGpus: 160
  offeredLoad: 0.7
  burstiness: 1.5
  classes:
    - {name: single, weight: 45}
    - {name: pair, weight: 15, gpus: 2}
    - {name: quad, weight: 15, gpus: 4}
    - {name: node, weight: 12, gpus: 8}
    - {name: hopper, weight: 4, gpus: 8, gpuModels: [H100-SXM5-80GB]}
    - {name: gang-16, weight: 6, gpus: 16, preferred: rack}
    - {name: gang-32, weight: 3, gpus: 32, preferred: rack}
