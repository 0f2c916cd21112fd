"""Simulates Kueue's admission: which workloads get quota, in which flavor and order, and which are preempted.

The rules are those of Kueue 0.19.0 with its default feature gates (``pkg/scheduler`` and ``pkg/cache``).
"""
