# FGD study: any node that fits, any GPU.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: random
spec:
  pods:
    rule: random
  gangs:
    domains: tas-best-fit
    devices: first-fit
