# FGD study: smallest dot product of free and requested.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: dot-product
spec:
  pods:
    rule: dot-product
  gangs:
    domains: tas-best-fit
    devices: first-fit
