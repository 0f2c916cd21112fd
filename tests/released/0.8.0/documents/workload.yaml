apiVersion: muster.dev/v1alpha1
kind: Workload
metadata: {name: sample}
spec:
  jobs: 300
  fleetGpus: 64
  offeredLoad: 0.7
  overestimate: 2.0
  classes:
    - {name: share, weight: 2, gpuMilli: 250}
    - {name: cut, weight: 1, mig: 1g.10gb}
    - {name: cpu, weight: 1, gpus: 0, cpuMilli: 4000}
    - {name: gang, weight: 3, gpus: 32, required: rack, segmentPods: 2, segmentLevel: rack, priority: 5}
  tenants: [{name: a, weight: 3}, {name: b}]
  pools:
    - {name: chat, requestsS: 20, capacity: {gpus: 2}}
