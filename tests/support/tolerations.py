"""Tolerations, and whether each tolerates the ownership taint."""

from scheduler.core.model import names

TOLERATION = {"key": names.OWNED, "operator": "Exists"}
TOLERATIONS = [
    (TOLERATION, True),
    ({"key": names.OWNED}, True),
    ({"operator": "Exists"}, True),
    ({"key": names.OWNED, "operator": "Equal", "effect": "NoSchedule"}, True),
    ({"key": names.OWNED, "value": "yes"}, False),
    ({"operator": "Exists", "effect": "NoExecute"}, False),
    ({"key": "example.org/other", "operator": "Exists"}, False),
]
"""Whether each lets kube-scheduler allocate owned devices."""
