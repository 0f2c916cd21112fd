"""When a gang last wrote a checkpoint, as its pods and owners say."""

import math
from collections.abc import Iterable, Iterator, Mapping

from scheduler.common.apiserver import timestamps
from scheduler.lifecycle.views import gang_views
from scheduler.model import names
from scheduler.workloads import observed_gangs, outlines

NEWER_S = 1.0
"""A checkpoint that is later by less is the one that was reported: the clocks of machine and cluster drift."""


def newest_s(notes: Iterable[Mapping[str, str]]) -> float:
    """Return when the newest was written, in seconds since 1970; minus infinity where none is named.

    Raises
    ------
    ValueError
        One of the annotations is no time; the argument is its text.
    """
    newest = -math.inf
    for text in {each[names.CHECKPOINT] for each in notes if names.CHECKPOINT in each}:
        try:
            newest = max(newest, timestamps.seconds(text))
        except (ValueError, OverflowError):
            raise ValueError(text) from None
    return newest


def annotations_of(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> Iterator[Mapping[str, str]]:
    """Yield the annotations of the gang's owners and pods."""
    owners = {workload.owner, *(member.pod.owner for member in workload.members)}
    for owner in owners:
        yield outlines.annotations(view.objects.get(owner.kind, workload.identity.namespace, owner.name) or {})
    yield from (member.pod.annotations for member in workload.members)
