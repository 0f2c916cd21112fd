"""Reads from an exception's traceback which objects were being handled.

So no handler, phase or pass needs a `try` of its own, and one gang's event is not blamed for another gang in its pass.
"""

import traceback
import types
from collections.abc import Iterator
from pathlib import Path

from scheduler.controller.documents import in_force, interfaces, registry
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.core.gang import events
from scheduler.core.gang.parts import gang_allocations, queues
from scheduler.core.model import gangs, nodes
from scheduler.inputs.cluster import caches, informer_store, quarantines
from scheduler.inputs.cluster.quarantines import Suspect
from scheduler.inputs.objects import node_devices, pods
from scheduler.inputs.workloads import identities, observed_gangs, plans, services
from scheduler.programs.service.loop import mix_updates

LEARNED = events.RunTimesRestored | events.PastUseRestored | events.DrainsRestored | mix_updates.Record

SPECIFIC = (quarantines.GANGS, quarantines.HISTORY, "nodes", *(each.name for each in registry.RESOURCES.values()))
"""These suspects go before other objects, such as a gang's pods or owner, on which more may depend."""


def site(error: BaseException) -> str:
    """Return an exception's type and line. Its message is for the log only, because it may name another team's objects."""
    *_, (frame, line) = traceback.walk_tb(error.__traceback__)
    return f"{type(error).__name__} at {Path(frame.f_code.co_filename).name}:{line}"


def find(error: BaseException, cache: caches.ClusterCache, documents: in_force.Documents) -> list[Suspect]:
    """Return the objects in the variables of the traceback's functions, innermost first."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    values = [value for frame in reversed(frames) for value in _variables(frame)]
    if change := next((value for value in values if isinstance(value, informer_store.Change)), None):
        return [Suspect(change.kind, *change.key)]
    objects = _Objects(cache, documents)
    found = dict.fromkeys(each for value in values for each in objects.named_by(value))
    return sorted(found, key=lambda each: each.kind not in SPECIFIC)


def _variables(frame: types.FrameType) -> list[object]:
    """Return the values of a function's variables. Of the functions that run a term, none is about one object."""
    is_outer = frame.f_globals["__name__"] in (
        "scheduler.programs.service.app",
        "scheduler.programs.service.replica.terms",
    )
    return [] if is_outer else list(frame.f_locals.values())


class _Objects:
    """Recognises the cluster's objects in values. The cache may be half changed, so this only looks things up."""

    def __init__(self, cache: caches.ClusterCache, documents: in_force.Documents) -> None:
        self._cache = cache
        self._gangs = {gang.key for gang in cache.gangs.heeded()}
        stored = ((kind.name, *entry) for kind in cache.store.kinds for entry in cache.store[kind.name].items())
        self._by_id = {
            id(item): Suspect(kind, *key) for kind, key, item in stored if item and not isinstance(item, int | str)
        }
        for kind, resource in registry.RESOURCES.items():
            self._by_id |= {
                id(each): Suspect(resource.name, "", name) for name, each in documents.objects(kind).items()
            }

    def named_by(self, value: object) -> Iterator[Suspect]:
        match value:
            case str():
                yield from self._called(value)
            case observed_gangs.Identity():
                yield Suspect(quarantines.GANGS, value.namespace, identities.base(value).name)
            case pods.Pod():
                if gang := self._cache.gang_of(value):
                    yield from self._called(gang.key)
                    yield Suspect("pods", value.namespace, value.name)
            case (
                tracked_gangs.TrackedGang(workload=part)
                | observed_gangs.ObservedGang(identity=part)
                | plans.Plan(identity=part)
                | queues.QueueEntry(gang=part)
                | gang_allocations.PlacedGang(gang=part)
                | gangs.Gang(name=part)
                | node_devices.NodeDevices(topology=part)
                | nodes.NodeTopology(name=part)
                | services.Service(spec=part)
            ):
                yield from self.named_by(part)
            case interfaces.Kind(resource=interfaces.Resource(name=kind)):
                yield from self._unapplied(kind)
            case _ if isinstance(value, LEARNED):
                yield Suspect(quarantines.HISTORY)
            case _ if isinstance(value, events.Event):
                for field in ("gang", "name", "holder", "node"):
                    yield from self.named_by(getattr(value, field, None))
            case _ if id(value) in self._by_id:
                yield self._by_id[id(value)]

    def _called(self, text: str) -> Iterator[Suspect]:
        """Yield the gang, node or pod that the decision machine knows by a name. Later stages have a suffix."""
        if key := next((key for key in (text, text.partition(".")[0]) if key in self._gangs), ""):
            yield Suspect(quarantines.GANGS, *key.split("/", 1))
        elif ("", text) in self._cache.store["nodes"]:
            yield Suspect("nodes", "", text)
        elif pod := self._cache.pod_of(text.removeprefix("pod/")):
            yield from self.named_by(pod)

    def _unapplied(self, kind: str) -> Iterator[Suspect]:
        """Yield the documents of a kind whose current version no leader has applied."""
        for key, item in self._cache.store[kind].items():
            if item["metadata"].get("generation") != (item.get("status") or {}).get("acceptedGeneration"):
                yield Suspect(kind, *key)
