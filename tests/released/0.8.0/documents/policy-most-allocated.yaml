# kube-scheduler's bin packing: MostAllocated.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: most-allocated
spec:
  pods:
    rule: most-allocated
  gangs:
    domains: first-fit
    devices: first-fit
