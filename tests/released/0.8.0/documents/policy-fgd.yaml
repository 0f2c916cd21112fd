# FGD study: fragmentation gradient descent, published semantics.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: fgd
spec:
  pods:
    rule: fgd
  gangs:
    domains: tas-best-fit
    devices: first-fit
