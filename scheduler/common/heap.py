"""The garbage collector and the objects that stay: a full collection walks over them all, and nothing is answered meanwhile.

With 5,000 nodes that is half a second, again and again while pods come.
"""

import gc

THRESHOLDS = (10_000, 10, 2)
"""With Python's 700, most young objects that a collection walks over are decoded JSON that is about to be freed anyway."""


def collect_seldom() -> None:
    """Have the collector run less often from now on."""
    gc.set_threshold(*THRESHOLDS)


def settle() -> None:
    """Take all but garbage out of the collector's sight; what an earlier call took out is looked at again."""
    gc.unfreeze()
    gc.collect()
    gc.freeze()


def freeze() -> None:
    """Do as `settle` without a collection, which takes seconds in a full cluster; garbage stays until the next `settle`."""
    gc.freeze()
