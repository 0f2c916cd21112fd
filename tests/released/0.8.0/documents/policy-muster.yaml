# The default: the price of what a placement uses up, for pods and for gangs.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: muster
spec:
  pods:
    rule: opportunity-cost
    weights: # per mille
      fragmentation: 300
      stranded: 4000
      left: 100
      open: 75
      value: 5000
      gpu_left: 150
      pressure: 500
      left_cpu: 60
      bandwidth: 400
      scarcity: 500
  gangs:
    domains: opportunity-cost
    devices: best-subset
    weights: # per mille
      bandwidth: 400
      nodes: 100
      domains: 50
      span: 50
      pressure: 500
      mixed: 500
