# Kueue topology-aware scheduling down to hosts, BestFit order; first-fit devices below it.
# Kueue places standalone pods too, on the host with the least capacity.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: kueue-tas-best-fit
spec:
  pods:
    rule: best-fit
  gangs:
    domains: tas-best-fit
    devices: first-fit
