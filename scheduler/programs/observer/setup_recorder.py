"""Record how Muster is set up while it schedules: its settings, Tenants and ScoringPolicies, and when they changed.

Objects count with the spec that the scheduler has accepted, which it writes into their status.
"""

from collections.abc import Iterator, Mapping

import msgspec

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.documents import registry
from scheduler.core.model import names
from scheduler.inputs.cluster import caches, informer_store
from scheduler.programs.observer import record_folder, records

TENANTS, POLICIES, STOPS = "tenants.muster.dev", "scoringpolicies.muster.dev", "queuestops.muster.dev"
SAVED = {TENANTS: ("Tenant", records.TENANTS), POLICIES: ("ScoringPolicy", records.POLICIES)}
"""The stores whose objects a record has, each with their kind and file."""

KINDS = tuple(kind for kind in registry.WATCHED_KINDS if kind.name in (*SAVED, STOPS))

MOST_CHANGES = 100

TOGETHER_S = 60
"""Changes within this time count as one, like the objects of one ``kubectl apply``."""


class SetupRecorder:
    """Keeps the set-up in the record. `settings` are those of the scheduler, or None if Muster only observes."""

    def __init__(
        self, cache: caches.ClusterCache, record: record_folder.RecordFolder, settings: Mapping[str, str] | None
    ) -> None:
        self._cache, self._record = cache, record
        self._settings = None if settings is None else dict(settings)
        self._stale = True
        self._stopped: set[str] = set()
        self._parents: dict[str, str] = {}
        cache.admission.set_has_unread_quota_file(bool(settings and settings.get("quotas")))

    def changed(self, change: informer_store.Change) -> None:
        self._stale |= change.kind in SAVED or change.kind == STOPS

    def update(self, now: int) -> bool:
        """Save what has changed since the last call, and return whether the stopped tenants may be others."""
        if not self._stale:
            return False
        self._stale = False
        schedules = self._settings is not None
        accepted = {store: dict(self._accepted(store)) if schedules else {} for store in (*SAVED, STOPS)}
        self._stopped = {spec.get("tenant") or "" for spec in accepted[STOPS].values()}
        self._parents = {name: spec.get("parent") or "" for name, spec in accepted[TENANTS].items()}
        self._name_tenants(accepted[TENANTS])
        state, files = self._record.state, self._record.setup
        changed = [records.Changed.SETTINGS] if state.settings != self._settings else []
        for store, (kind, file) in SAVED.items():
            objects = [_object(kind, name, spec) for name, spec in accepted[store].items()]
            if files.get(file, records.dump(())) != (content := records.dump(objects)):
                changed.append(records.Changed(kind))
                files[file] = content
        if (state.settings is not None) != schedules:
            changed = [records.Changed.SCHEDULES if schedules else records.Changed.OBSERVES]
        state.settings = self._settings
        if changed and state.observed:
            self._note(now, changed)
        return True

    def is_stopped(self, tenant: str) -> bool:
        """Return whether a QueueStop applies to a tenant."""
        for _ in range(len(self._parents) + 1):
            if tenant in self._stopped:
                return True
            tenant = self._parents.get(tenant, "")
        return "" in self._stopped

    def _name_tenants(self, specs: Mapping[str, JsonDict]) -> None:
        """Give the cache the Tenants, so that it ignores the same tenant labels as the scheduler's cache."""
        self._cache.set_tenants(specs, {name: tuple(spec.get("namespaces") or ()) for name, spec in specs.items()})

    def _accepted(self, store: str) -> Iterator[tuple[str, JsonDict]]:
        for (_, name), item in sorted(self._cache.store[store].items()):
            if (spec := (item.get("status") or {}).get("accepted")) is not None:
                yield name, spec

    def _note(self, now: int, changed: list[records.Changed]) -> None:
        changes = self._record.state.changes
        if changes and now - changes[-1].time_s < TOGETHER_S:
            changed = [*changes.pop().what, *changed]
        changes.append(records.Change(now, list(dict.fromkeys(changed))))
        del changes[:-MOST_CHANGES]


def _object(kind: str, name: str, spec: JsonDict) -> bytes:
    item = {"apiVersion": names.API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec}
    return msgspec.json.encode(item, order="sorted")
