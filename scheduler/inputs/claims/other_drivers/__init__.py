"""Predicts the availability of other drivers' devices, which kube-scheduler allocates."""
