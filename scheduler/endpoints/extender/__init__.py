"""Muster's kube-scheduler extender: filter, prioritize and preempt."""
