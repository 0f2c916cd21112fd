# FGD study: used GPUs and used nodes first.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: packing
spec:
  pods:
    rule: packing
  gangs:
    domains: tas-best-fit
    devices: first-fit
