apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata:
  name: demo
spec:
  levels:
  - block
  - rack
  domains:
  - name: training
    level: block
    domains:
    - name: rack-0
      level: rack
      nodes:
      - machine: hgx-h100
        name: training-rack-0-node-0
      - machine: hgx-h100
        name: training-rack-0-node-1
      - machine: hgx-h100
        name: training-rack-0-node-2
      - machine: hgx-h100
        name: training-rack-0-node-3
    - name: rack-1
      level: rack
      nodes:
      - machine: hgx-h100
        name: training-rack-1-node-0
      - machine: hgx-h100
        name: training-rack-1-node-1
      - machine: hgx-h100
        name: training-rack-1-node-2
      - machine: hgx-h100
        name: training-rack-1-node-3
    - name: rack-2
      level: rack
      nodes:
      - machine: hgx-h100
        name: training-rack-2-node-0
      - machine: hgx-h100
        name: training-rack-2-node-1
      - machine: hgx-h100
        name: training-rack-2-node-2
      - machine: hgx-h100
        name: training-rack-2-node-3
    - name: rack-3
      level: rack
      nodes:
      - machine: hgx-h100
        name: training-rack-3-node-0
      - machine: hgx-h100
        name: training-rack-3-node-1
      - machine: hgx-h100
        name: training-rack-3-node-2
      - machine: hgx-h100
        name: training-rack-3-node-3
    - name: nvl72
      level: rack
      nodes:
      - machine: gb200-nvl72
        name: training-nvl72-node-0
      - machine: gb200-nvl72
        name: training-nvl72-node-1
      - machine: gb200-nvl72
        name: training-nvl72-node-2
      - machine: gb200-nvl72
        name: training-nvl72-node-3
      - machine: gb200-nvl72
        name: training-nvl72-node-4
      - machine: gb200-nvl72
        name: training-nvl72-node-5
      - machine: gb200-nvl72
        name: training-nvl72-node-6
      - machine: gb200-nvl72
        name: training-nvl72-node-7
      - machine: gb200-nvl72
        name: training-nvl72-node-8
      - machine: gb200-nvl72
        name: training-nvl72-node-9
      - machine: gb200-nvl72
        name: training-nvl72-node-10
      - machine: gb200-nvl72
        name: training-nvl72-node-11
      - machine: gb200-nvl72
        name: training-nvl72-node-12
      - machine: gb200-nvl72
        name: training-nvl72-node-13
      - machine: gb200-nvl72
        name: training-nvl72-node-14
      - machine: gb200-nvl72
        name: training-nvl72-node-15
      - machine: gb200-nvl72
        name: training-nvl72-node-16
      - machine: gb200-nvl72
        name: training-nvl72-node-17
  - name: inference
    level: block
    domains:
    - name: rack-0
      level: rack
      nodes:
      - machine: a100-pcie-pairs
        name: inference-rack-0-node-0
      - machine: a100-pcie-pairs
        name: inference-rack-0-node-1
      - machine: a100-pcie-pairs
        name: inference-rack-0-node-2
      - machine: a100-pcie-pairs
        name: inference-rack-0-node-3
      - machine: l40s-8
        name: inference-rack-0-node-4
      - machine: l40s-8
        name: inference-rack-0-node-5
    - name: rack-1
      level: rack
      nodes:
      - machine: a100-pcie-pairs
        name: inference-rack-1-node-0
      - machine: a100-pcie-pairs
        name: inference-rack-1-node-1
      - machine: a100-pcie-pairs
        name: inference-rack-1-node-2
      - machine: a100-pcie-pairs
        name: inference-rack-1-node-3
      - machine: l40s-8
        name: inference-rack-1-node-4
      - machine: l40s-8
        name: inference-rack-1-node-5
    - name: mig
      level: rack
      nodes:
      - machine: dgx-a100
        name: inference-mig-node-0
        migGpus:
        - 0
        - 1
        - 2
        - 3
      - machine: dgx-a100
        name: inference-mig-node-1
        migGpus:
        - 0
        - 1
        - 2
        - 3
