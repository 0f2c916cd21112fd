# DRA's structured allocator: first node, first devices.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: dra-first-fit
spec:
  pods:
    rule: first-fit
  gangs:
    domains: first-fit
    devices: first-fit
