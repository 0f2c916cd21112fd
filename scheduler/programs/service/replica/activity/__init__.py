"""Finds idle and hung gangs in the GPU metrics that Prometheus has."""
