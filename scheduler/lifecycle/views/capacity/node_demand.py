"""Whether more nodes, like those that the cluster has, would let a gang start."""

import numpy as np

from scheduler.model import levels, reasons
from scheduler.snapshot import trees

OTHERS = frozenset(
    {reasons.Reason.QUOTA, reasons.Reason.QUEUED, reasons.Reason.SEARCH_LIMIT, reasons.Reason.NO_SUCH_LEVEL}
)
"""Reasons to wait that have nothing to do with nodes."""


def would_end(rejection: reasons.Rejection, tree: trees.CompiledTree) -> bool:
    """Return whether adding nodes would resolve a rejection.

    It would not if the pods must share one node and don't fit even on an empty one.
    """
    if rejection.reason is reasons.Reason.NO_SUCH_LEVEL and rejection.level in levels.OF_CLOUDS:
        return True
    if rejection.reason in OTHERS:
        return False
    return not (rejection.permanent and _of_one_node(rejection.level, tree))


def _of_one_node(level: str, tree: trees.CompiledTree) -> bool:
    """Return whether each domain of a level is a single node."""
    index = tree.level_index(level)
    if index is None:
        return False
    domains = tree.domains_at(index)
    return bool(len(domains)) and bool(np.all(tree.last_node[domains] - tree.first_node[domains] <= 1))
