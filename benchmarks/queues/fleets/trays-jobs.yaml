# Gangs need most of the trays. Jobs declare up to three times their run time.
apiVersion: muster.dev/v1alpha1
kind: Workload
metadata:
  name: trays
spec:
  jobs: 1500
  fleetGpus: 240
  offeredLoad: 0.8
  swing: 0.4
  overestimate: 3
  classes:
    - {name: single, weight: 40}
    - {name: pair, weight: 15, gpus: 2}
    - {name: quad, weight: 20, gpus: 4}
    - {name: node, weight: 10, gpus: 8}
    - {name: gang-16, weight: 4, gpus: 16, preferred: rack}
    - {name: nvl72-16, weight: 6, gpus: 16, gpusPerPod: 4, gpuModels: [GB200-186GB], required: rack}
    - {name: nvl72-32, weight: 3, gpus: 32, gpusPerPod: 4, gpuModels: [GB200-186GB], required: rack}
    - {name: nvl72-64, weight: 2, gpus: 64, gpusPerPod: 4, gpuModels: [GB200-186GB], required: rack}
