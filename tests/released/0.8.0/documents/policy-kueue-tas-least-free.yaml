# Kueue topology-aware scheduling down to hosts, LeastFreeCapacity order.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: kueue-tas-least-free
spec:
  pods:
    rule: best-fit
  gangs:
    domains: tas-least-free
    devices: first-fit
