# Kueue as its users would set it up: topology-aware scheduling in BestFit order, above NVIDIA's device plugin,
# which picks linked GPUs. The simulator adds a flavor for each GPU model and a preferred level for each gang.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: kueue
spec:
  pods:
    rule: best-fit
  gangs:
    domains: tas-best-fit
    devices: best-subset
