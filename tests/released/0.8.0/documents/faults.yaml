apiVersion: muster.dev/v1alpha1
kind: Faults
spec:
  gpuMtbfS: 900000.0
  nodeMtbfS: 4000000.0
  domainMtbfS: 20000000.0
  domainLevel: rack
  repairS: 1800.0
  checkpointS: 600.0
  restartS: 60.0
  maintenance:
  - domain: training
    startS: 50000.0
    noticeS: 3600.0
    durationS: 7200.0
