"""Observe mode: records the GPU jobs and nodes of a cluster, and changes nothing but its own backup."""
