"""Estimates the value of free devices to the target workload, which is the mix of pods that the cluster expects."""
