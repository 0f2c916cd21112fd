"""The fleet on which plans are tested."""

FLEET = """\
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata: {name: two}
spec:
  levels: [rack]
  domains: [{name: rack, level: rack, count: 2, nodes: [{machine: hgx-h100}]}]
"""
