"""Observe mode: records the GPU jobs and nodes of a cluster, and writes nothing to its API server."""
