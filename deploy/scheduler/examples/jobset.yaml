# Two roles in one gang: two machines of eight GPUs that train, and one pod with a single GPU that evaluates. All start
# together, in one block; the trainers share a rack where there is room.
apiVersion: jobset.x-k8s.io/v1alpha2
kind: JobSet
metadata:
  name: finetune
  annotations:
    muster.dev/required-level: block
    muster.dev/safe-to-force-delete: "true"
spec:
  replicatedJobs:
    - name: trainer
      replicas: 1
      template:
        spec:
          parallelism: 2
          completions: 2
          completionMode: Indexed
          backoffLimit: 12
          # An eviction is no failure of the program.
          podFailurePolicy:
            rules:
              - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
          template:
            metadata:
              annotations:
                muster.dev/preferred-level: rack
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
    - name: evaluator
      replicas: 1
      template:
        spec:
          parallelism: 1
          completions: 1
          completionMode: Indexed
          backoffLimit: 6
          # An eviction is no failure of the program.
          podFailurePolicy:
            rules:
              - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
          template:
            spec:
              restartPolicy: Never
              containers:
                - name: evaluate
                  image: registry.k8s.io/pause:3.10
                  resources:
                    requests: {cpu: "2", memory: 8Gi}
                    limits: {nvidia.com/gpu: 1}
              tolerations:
                - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
