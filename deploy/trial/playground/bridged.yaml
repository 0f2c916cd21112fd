# Three GPUs on a node whose four PCIe cards are bridged in pairs, so that one of the three has no NVLink to the others.
apiVersion: v1
kind: Pod
metadata: {name: bridged, namespace: ml}
spec:
  nodeSelector: {node.kubernetes.io/instance-type: h100-pcie-pairs}
  containers:
    - {name: main, image: "registry.k8s.io/pause:3.10", resources: {limits: {nvidia.com/gpu: 3}}}
