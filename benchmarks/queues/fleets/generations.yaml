# Three purchases of machines with eight GPUs.
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata:
  name: generations
spec:
  levels: [rack]
  domains:
    - {name: hopper, level: rack, count: 2, nodes: [{machine: hgx-h100, count: 4}]}
    - {name: ampere, level: rack, count: 2, nodes: [{machine: dgx-a100, count: 4}]}
    - {name: serving, level: rack, nodes: [{machine: l40s-8, count: 4}]}
