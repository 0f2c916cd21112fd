"""Reads the time of a gang's last checkpoint from the annotations of its pods and owners."""

import math
from collections.abc import Iterable, Iterator, Mapping

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle.views import gang_views
from scheduler.core.model import names
from scheduler.inputs.workloads import gang_specs, observed_gangs

NEWER_S = 1.0
"""How much later than the last recorded checkpoint a time must be to count as new. This absorbs clock drift."""


def newest_s(notes: Iterable[Mapping[str, str]]) -> float:
    """Return the latest checkpoint time in the given annotations as Unix time, or minus infinity if there is none.

    Raises
    ------
    ValueError
        An annotation is not a valid timestamp. The argument is its value.
    """
    newest = -math.inf
    for text in {each[names.CHECKPOINT] for each in notes if names.CHECKPOINT in each}:
        try:
            newest = max(newest, timestamps.seconds(text))
        except ValueError, OverflowError:
            raise ValueError(text) from None
    return newest


def annotations_of(view: gang_views.GangView, workload: observed_gangs.ObservedGang) -> Iterator[Mapping[str, str]]:
    """Yield the annotations of the gang's owners and pods."""
    owners = {workload.owner, *(member.pod.owner for member in workload.members)}
    for owner in owners:
        yield gang_specs.annotations(view.objects.get(owner.kind, workload.identity.namespace, owner.name) or {})
    yield from (member.pod.annotations for member in workload.members)
