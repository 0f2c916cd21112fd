"""Machine models: a catalog of node types with their devices and links."""
