# FGD study: pods of one kind together.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: clustering
spec:
  pods:
    rule: clustering
  gangs:
    domains: tas-best-fit
    devices: first-fit
