# What Kueue's configuration needs where nvidia.com/gpu becomes claims (the chart's value extendedResources).
# Merge it into controller_manager_config.yaml of the ConfigMap kueue-manager-config, and restart Kueue.
# If a ResourceFlavor has a topologyName, also follow "Flavors with a topology" in docs/reference/kueue.md.
resources:
  # Kueue reads Jobs before Muster's webhook and plain pods after it. With this name, both count against one quota.
  deviceClassMappings:
    - name: nvidia.com/gpu
      deviceClassNames: [gpu.muster.dev]  # the class that extendedResources names
