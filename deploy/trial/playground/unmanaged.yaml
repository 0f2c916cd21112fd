# Four small pods in a namespace that Muster does not manage. kube-scheduler places them, and calls Muster's extender.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: two-gpus, namespace: default}
spec:
  spec:
    devices:
      requests:
        - name: gpus
          exactly: {deviceClassName: gpu.muster.dev, count: 2}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: sweep
  namespace: default
  annotations:
    muster.dev/expected-seconds: 5m
spec:
  parallelism: 4
  completions: 4
  template:
    spec:
      restartPolicy: Never
      nodeSelector: {node.kubernetes.io/instance-type: hgx-h200}
      containers:
        - {name: main, image: "registry.k8s.io/pause:3.10", resources: {claims: [{name: gpus}]}}
      resourceClaims:
        - {name: gpus, resourceClaimTemplateName: two-gpus}
