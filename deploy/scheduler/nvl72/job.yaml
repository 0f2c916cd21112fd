# A job on four trays of one NVL72 rack. It needs NVIDIA's DRA driver for ComputeDomains.
apiVersion: resource.nvidia.com/v1beta1
kind: ComputeDomain
metadata:
  name: pretrain
spec:
  numNodes: 0
  channel:
    resourceClaimTemplate: {name: pretrain-channel}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: pretrain
spec:
  parallelism: 4
  completions: 4
  completionMode: Indexed
  template:
    metadata:
      annotations:
        muster.dev/required-level: nvlink-domain
    spec:
      restartPolicy: Never
      resourceClaims:
        - {name: channel, resourceClaimTemplateName: pretrain-channel}
      containers:
        - name: train
          image: registry.k8s.io/pause:3.10
          resources:
            limits: {nvidia.com/gpu: 4}
            claims: [{name: channel}]
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
