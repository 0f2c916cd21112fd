# What the configuration of Kueue 0.19 needs where nvidia.com/gpu becomes claims (the chart's value extendedResources).
# Merge it into controller_manager_config.yaml of the ConfigMap kueue-manager-config, and restart Kueue. See docs/reference/kueue.md.
resources:
  # Kueue reads Jobs before Muster's webhook and plain pods after it. With this name, both count against one quota.
  deviceClassMappings:
    - name: nvidia.com/gpu
      deviceClassNames: [gpu.muster.dev]  # the class that extendedResources names
# Only for ResourceFlavors with a topologyName. Kueue refuses to start unless the gates that depend on the first are off too.
featureGates:
  TopologyAwareScheduling: false
  TASFailedNodeReplacement: false
  TASFailedNodeReplacementFailFast: false
  TASHandleOverlappingFlavors: false
  TASMultiLayerTopology: false
  TASProfileMixed: false
  TASRecomputeAssignmentWithinSchedulingCycle: false
  TASReplaceNodeOnNodeTaints: false
  TASReplaceNodeOnPodTermination: false
