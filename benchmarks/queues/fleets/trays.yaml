# Two NVL72 racks beside HGX machines.
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata:
  name: trays
spec:
  levels: [rack]
  domains:
    - {name: hgx, level: rack, count: 3, nodes: [{machine: hgx-h200, count: 4}]}
    - {name: nvl72, level: rack, count: 2, nodes: [{machine: gb200-nvl72, count: 18}]}
