"""The garbage collector and the objects that stay: a full collection walks over them all, and nothing is answered meanwhile.

With 5,000 nodes that is half a second, again and again while pods come.
"""

import gc

YOUNG = 20_000
"""So many new objects start a collection. Most objects of a burst of pods are freed before, and are never walked over."""


def collect_rarely() -> None:
    """Set the collector up for a whole process."""
    gc.set_threshold(YOUNG)


def settle() -> None:
    """Take all but garbage out of the collector's sight; what an earlier call took out is looked at again."""
    gc.unfreeze()
    gc.collect()
    gc.freeze()
