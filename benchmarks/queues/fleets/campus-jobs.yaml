# Mostly small jobs and shares, without declared run times.
apiVersion: muster.dev/v1alpha1
kind: Workload
metadata:
  name: campus
spec:
  jobs: 1500
  fleetGpus: 128
  offeredLoad: 0.75
  burstiness: 2
  swing: 0.5
  classes:
    - {name: notebook, weight: 15, gpuMilli: 250, cpuMilli: 2000, memoryMib: 12000}
    - {name: single, weight: 40, cpuMilli: 8000, memoryMib: 48000}
    - {name: legacy, weight: 5, gpuModels: [V100-SXM2-32GB], cpuMilli: 8000, memoryMib: 48000}
    - {name: pair, weight: 18, gpus: 2, cpuMilli: 8000, memoryMib: 48000}
    - {name: quad, weight: 13, gpus: 4, cpuMilli: 8000, memoryMib: 48000}
    - {name: node, weight: 7, gpus: 8, cpuMilli: 8000, memoryMib: 48000}
    - {name: gang-16, weight: 2, gpus: 16, preferred: rack, cpuMilli: 8000, memoryMib: 48000}
