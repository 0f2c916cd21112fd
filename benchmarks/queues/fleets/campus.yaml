# A few machines of many kinds, with four or eight GPUs.
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata:
  name: campus
spec:
  levels: [rack]
  domains:
    - {name: cloud, level: rack, nodes: [{machine: aws-p4d, count: 4}]}
    - {name: new, level: rack, nodes: [{machine: hgx-h100-4, count: 6}, {machine: hgx-b200, count: 2}]}
    - {name: old, level: rack, nodes: [{machine: dgx-1v, count: 3}]}
    - {name: pcie, level: rack, count: 2, nodes: [{machine: h100-pcie-pairs, count: 4}]}
