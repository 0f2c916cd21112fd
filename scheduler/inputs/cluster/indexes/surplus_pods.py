"""A Job's surplus: gated pods that rank behind more equal ones than the whole cluster could run.

No decision can start them, so they are only counted, and a sweep of any size costs as much as the pods ahead of them.
"""

import bisect
import dataclasses
import operator
from collections.abc import Mapping
from dataclasses import dataclass, field

from scheduler.core.model import names
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import claims, kueue, pods
from scheduler.inputs.workloads import gang_specs, ranks, well_known

_OWN_FIELDS = ("name", "uid", "created", "labels", "annotations", "claims", *pods.STATUS)
_OWN_KEYS = dict.fromkeys((well_known.COMPLETION_INDEX, names.DECISION, names.TRACEPARENT), "")
_shared = operator.attrgetter(*(each.name for each in dataclasses.fields(pods.Pod) if each.name not in _OWN_FIELDS))

type Order = tuple[int, list[str | int], str]


def likeness(pod: pods.Pod, made: Mapping[informer_store.Key, claims.Claim]) -> object:
    """Return what equal waiting pods have in common, or None for a pod that has to be read by itself."""
    if pod.gates != (names.GATE,) or pod.node or pod.deleting or pod.finished or pod.evicted:
        return None
    own = [made.get((pod.namespace, ref.claim)) if ref.template else None for ref in pod.claims]
    specs = [claim.spec for claim in own if claim and claim.rows is None and not claim.deleting]
    if len(specs) < len(own):
        return None
    return _shared(pod), {**pod.labels, **_OWN_KEYS}, {**pod.annotations, **_OWN_KEYS}, specs


def is_plain(pod: pods.Pod) -> bool:
    """Return whether no rule between pods, written rank or Kueue concerns a pod."""
    keys = *pod.labels, *pod.annotations
    is_special = any(key in (names.RANK, names.PLANNED_RANK) or key.startswith(kueue.GROUP) for key in keys)
    return not (is_special or pod.affinity or pod.spread or pod.shared_rules or pod.caps)


def order(pod: pods.Pod) -> Order:
    """Return the key by which a Job ranks equal pods. Raise `ValueError` if the index is malformed."""
    return gang_specs.index(pod, well_known.COMPLETION_INDEX) or 0, ranks.by_numbers(pod.name), pod.name


@dataclass(slots=True, eq=False)
class Surplus:
    """The surplus pods of one gang, in rank order."""

    by_name: dict[str, pods.Pod] = field(default_factory=dict)
    _order: list[Order] = field(default_factory=list)

    def add(self, pod: pods.Pod) -> None:
        bisect.insort(self._order, order(pod))
        self.by_name[pod.name] = pod

    def pop(self, name: str) -> pods.Pod:
        del self._order[bisect.bisect_left(self._order, order(self.by_name[name]))]
        return self.by_name.pop(name)

    def take_first(self, count: int) -> list[pods.Pod]:
        first, self._order[:count] = self._order[:count], []
        return [self.by_name.pop(each[-1]) for each in first]
