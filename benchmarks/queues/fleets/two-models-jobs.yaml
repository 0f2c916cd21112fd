# At this load, the fast GPUs could run most of the jobs.
apiVersion: muster.dev/v1alpha1
kind: Workload
metadata: {name: two-models}
spec:
  jobs: 6000
  fleetGpus: 192
  offeredLoad: 0.3
  classes:
    - {name: single, weight: 45, gpus: 1, cpuMilli: 8000, memoryMib: 48000}
    - {name: pair, weight: 10, gpus: 2, cpuMilli: 8000, memoryMib: 48000}
    - {name: quad, weight: 15, gpus: 4, cpuMilli: 8000, memoryMib: 48000}
    - {name: node, weight: 12, gpus: 8, cpuMilli: 8000, memoryMib: 48000}
    - {name: gang-16, weight: 5, gpus: 16, cpuMilli: 8000, memoryMib: 48000, preferred: rack}
    - {name: gang-32, weight: 2, gpus: 32, cpuMilli: 8000, memoryMib: 48000, preferred: rack}
    - {name: hopper-32, weight: 2, gpus: 32, cpuMilli: 8000, memoryMib: 48000, gpuModels: [H100-SXM5-80GB], preferred: rack}
    - {name: hopper-8, weight: 2, gpus: 8, cpuMilli: 8000, memoryMib: 48000, gpuModels: [H100-SXM5-80GB]}
