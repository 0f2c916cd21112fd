"""Track the accepted configuration during one term of a replica, and apply changes to the control loop."""

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from scheduler.controller.documents import files, interfaces, objects, registry
from scheduler.inputs.cluster import caches, informer_store

type AnyKind = interfaces.Kind[Any]

_BY_STORE = {resource.name: kind for kind, resource in registry.RESOURCES.items()}


@dataclass(slots=True, eq=False)
class Documents:
    """The scheduler's configuration in effect: the last valid version of each file and muster.dev custom resource.

    Attributes
    ----------
    pending : set of Kind
        Kinds that have changed since the last `update`.
    updated : Event
        Set by each `update` that had something to do.
    """

    mounted: files.Files = field(default_factory=files.Files)
    resources: dict[AnyKind, objects.Objects[Any]] = field(init=False)
    pending: set[AnyKind] = field(init=False)
    updated: asyncio.Event = field(default_factory=asyncio.Event)
    _wake: asyncio.Event = field(default_factory=asyncio.Event)

    def __post_init__(self) -> None:
        self.resources = {kind: objects.Objects(kind) for kind in registry.RESOURCES}
        self.pending = set(self.mounted.by_kind)

    def watch(self, cache: caches.ClusterCache) -> None:
        """Subscribe to the muster.dev custom resources. `cache` must not be running yet, or must already watch them."""
        kinds = cache.store.kinds
        cache.store.set_kinds((*kinds, *(kind for kind in registry.WATCHED_KINDS if kind not in kinds)))
        self.pending |= {kind for store, kind in _BY_STORE.items() if cache.store[store]}
        for suspect, entry in cache.quarantine.entries.items():
            if suspect.kind in _BY_STORE:
                self.resources[_BY_STORE[suspect.kind]].quarantined[suspect.name] = entry.failure.site
        cache.listen(self._take)
        self._wake = cache.pending.wake

    def objects[Value](self, kind: interfaces.Kind[Value]) -> Mapping[str, Value]:
        """Return the last valid parsed spec of each custom resource of a kind, by name, oldest object first."""
        return self.resources[kind].values()

    def file[Value](self, kind: interfaces.Kind[Value]) -> Value | None:
        """Return the last valid parsed content of a kind's configuration file, or None if none is configured."""
        file = self.mounted.by_kind.get(kind)
        value: Value | None = file.value if file else None
        return value

    def changed(self, kind: AnyKind) -> None:
        """Mark a kind of configuration, such as Tenants, as changed, and wake the control loop to apply it."""
        self.pending.add(kind)
        self._wake.set()

    def update(self, loop: interfaces.Loop, now: float) -> None:
        """Validate the changed configuration, such as Tenants or ScoringPolicies, and apply it to the running scheduler."""
        if not self.pending:
            return
        kinds, self.pending = [kind for kind in registry.KINDS if kind in self.pending], set()
        for kind in kinds:  # all before any is applied: one kind may read another
            if kind.resource is not None:
                self.resources[kind].evaluate(loop.cache.store[kind.resource.name].values())
        for kind in kinds:
            kind.apply(loop, self, now)
        self.updated.set()

    def verdicts(self) -> Iterator[tuple[str, str, bool]]:
        """Yield (kind, name or path, whether its current version is valid) for each configuration file and resource."""
        for kind, file in self.mounted.by_kind.items():
            yield kind.name, str(file.path), not file.problem
        for kind, each in self.resources.items():
            yield from (
                (kind.name, name, name not in each.problems) for name in sorted({*each.accepted, *each.problems})
            )

    def _take(self, change: informer_store.Change) -> None:
        kind = _BY_STORE.get(change.kind)
        if kind is not None and _version(change.before) != _version(change.after):
            self.changed(kind)


def _version(item: Mapping[str, Any] | None) -> object:
    """Return (UID, generation, accepted generation), which changes only when an object needs re-evaluation."""
    if item is None:
        return None
    accepted = (item.get("status") or {}).get("acceptedGeneration")
    return item["metadata"]["uid"], item["metadata"].get("generation"), accepted
