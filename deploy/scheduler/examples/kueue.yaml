# A queue with Muster's admission check, and a Job that goes through it. See docs/guides/kueue.md.
apiVersion: kueue.x-k8s.io/v1beta2
kind: ResourceFlavor
metadata: {name: example-gpus}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: ClusterQueue
metadata: {name: example-gpus}
spec:
  namespaceSelector: {}
  # The only setting that is specific to Muster.
  admissionChecksStrategy:
    admissionChecks:
      - {name: muster-placement}
  resourceGroups:
    - coveredResources: [cpu, memory, nvidia.com/gpu]
      flavors:
        - name: example-gpus
          resources:
            - {name: cpu, nominalQuota: 256}
            - {name: memory, nominalQuota: 2Ti}
            - {name: nvidia.com/gpu, nominalQuota: 32}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: LocalQueue
metadata: {name: example}
spec:
  clusterQueue: example-gpus
---
apiVersion: batch/v1
kind: Job
metadata:
  name: queued
  labels:
    kueue.x-k8s.io/queue-name: example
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
            requests: {cpu: "8", memory: 32Gi}
            limits: {nvidia.com/gpu: 8}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
