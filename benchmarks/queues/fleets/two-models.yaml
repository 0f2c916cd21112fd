# A third of the GPUs are of a faster model.
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata: {name: two-models}
spec:
  levels: [rack]
  domains:
    - {name: a, level: rack, count: 2, nodes: [{machine: dgx-a100, count: 8}]}
    - {name: h, level: rack, nodes: [{machine: hgx-h100, count: 8}]}
