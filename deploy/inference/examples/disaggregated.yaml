# One copy of a model, with separate servers for prefill and decode (docs/guides/inference.md).
apiVersion: disaggregatedset.x-k8s.io/v1
kind: DisaggregatedSet
metadata: {name: assistant}
spec:
  slices: 1
  roles:
    - name: prefill
      spec:
        replicas: 2
        leaderWorkerTemplate:
          workerTemplate:
            spec:
              containers:
                - {name: server, image: "registry.k8s.io/pause:3.10", resources: {limits: {nvidia.com/gpu: 2}}}
              tolerations: [{key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}]
    - name: decode
      spec:
        replicas: 1
        leaderWorkerTemplate:
          workerTemplate:
            spec:
              containers:
                - {name: server, image: "registry.k8s.io/pause:3.10", resources: {limits: {nvidia.com/gpu: 8}}}
              tolerations: [{key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}]
