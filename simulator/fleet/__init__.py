"""Reads the cluster to simulate, its fleet, from YAML documents, node lists, dumps of real clusters, and presets."""
