# Four workers in one rack, each with four GPUs and four NICs. The claim says nothing about how they are connected.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: worker, namespace: ml}
spec:
  spec:
    devices:
      requests:
        - name: gpus
          exactly: {deviceClassName: gpu.muster.dev, count: 4}
        - name: nics
          exactly: {deviceClassName: nic.muster.dev, count: 4}
---
apiVersion: jobset.x-k8s.io/v1alpha2
kind: JobSet
metadata:
  name: llm
  namespace: ml
  annotations:
    muster.dev/required-level: rack
    muster.dev/expected-seconds: 30m
spec:
  replicatedJobs:
    - name: worker
      template:
        spec:
          parallelism: 4
          completions: 4
          template:
            spec:
              restartPolicy: Never
              containers:
                - {name: main, image: "registry.k8s.io/pause:3.10", resources: {claims: [{name: devices}]}}
              resourceClaims:
                - {name: devices, resourceClaimTemplateName: worker}
