# kube-scheduler's default: spread by the share of each resource left.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: least-allocated
spec:
  pods:
    rule: least-allocated
  gangs:
    domains: first-fit
    devices: first-fit
