apiVersion: muster.dev/v1alpha1
kind: FabricPaths
levels:
- block
- rack
nodes:
  node-1:
  - b0
  - r3
  node-2:
  - b0
  - ''
