# The smallest gang: two pods with a GPU each, which start together or not at all.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: first-gang}
spec:
  spec:
    devices:
      requests:
        - name: gpus
          exactly: {deviceClassName: gpu.muster.dev, count: 1}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: first-gang
spec:
  parallelism: 2
  completions: 2
  completionMode: Indexed
  backoffLimit: 12
  podFailurePolicy:
    rules:
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: train
          image: registry.k8s.io/pause:3.10
          resources:
            claims: [{name: devices}]
      resourceClaims:
        - {name: devices, resourceClaimTemplateName: first-gang}
