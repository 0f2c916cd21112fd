# The policy kueue under an administrator who tunes it. The simulator adds priority classes by declared run time,
# gives jobs of one GPU the slowest flavor first, and requires a rack for each gang that fits into one.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: kueue-configured
spec:
  pods:
    rule: best-fit
  gangs:
    domains: tas-best-fit
    devices: best-subset
