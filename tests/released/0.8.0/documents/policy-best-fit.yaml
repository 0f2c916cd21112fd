# FGD study: least CPU and GPU left over.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: best-fit
spec:
  pods:
    rule: best-fit
  gangs:
    domains: tas-best-fit
    devices: first-fit
