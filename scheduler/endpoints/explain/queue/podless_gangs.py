"""Describes the jobs that have no pods, and that the control loop therefore does not track."""

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

import orjson

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.lifecycle.views import workload_priorities
from scheduler.core.model import gangs, requests
from scheduler.inputs.claims import pod_requests
from scheduler.inputs.cluster import cached_objects, caches, ownership, suspended_owners
from scheduler.inputs.objects import kueue, pod_defaults, pods
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, operators, recognition

SUSPENDED = "Suspended"
IN_KUEUE = "WaitsForKueue"

FRESH_S = 300.0
"""How long the request of an unchanged job is reused. Its claim templates or PriorityClass seldom change."""


@dataclass(frozen=True, slots=True)
class Podless:
    """A gang as its templates predict it, with its state and the reason for that."""

    workload: observed_gangs.ObservedGang
    state: str
    why: str
    since: str


class _Templates:
    """Reads the requests of pod templates without the node rules, which would subscribe them to changes."""

    def __init__(self, cache: caches.ClusterCache, namespace: str) -> None:
        self._cache, self._is_managed = cache, cache.managed(namespace)
        self.concern_muster = False

    def request(self, pod: pods.Pod) -> requests.PodRequest:
        cache = self._cache
        is_given = (
            self._is_managed
            or pod.binds_directly
            or bool(pod.claims and not ownership.is_left_to_other_scheduler(pod, cache))
        )
        self.concern_muster |= pod.has_devices and is_given
        specs = pod_requests.asked(pod, cache.store["claims"], cache.store["templates"])
        return pod_requests.of(pod, specs, cache.device_classes(), cache.live)


@dataclass(slots=True, eq=False)
class Predictions:
    """Caches the gangs that templates predict. Each takes milliseconds, and Kueue may keep thousands of jobs suspended."""

    _known: dict[tuple[object, ...], observed_gangs.ObservedGang | None] = field(default_factory=dict)
    _until: float = 0.0

    def of(
        self, cache: caches.ClusterCache, identity: observed_gangs.Identity, item: JsonObject
    ) -> observed_gangs.ObservedGang | None:
        """Return a job's gang, or its largest stage. None means that Muster would not place its pods."""
        if time.monotonic() > self._until:
            self._known, self._until = {}, time.monotonic() + FRESH_S
        space = identity.namespace
        key = identity, hash(orjson.dumps(item)), cache.managed(space), cache.tenant(space)
        if key not in self._known:
            self._known[key] = _predicted(cache, identity, item)
        return self._known[key]


def owners(cache: caches.ClusterCache, namespace: str) -> list[suspended_owners.Owner]:
    """List the jobs that can be suspended, including those that create another workload, as a RayJob does."""
    known = operators.registry()
    stores = ((kind, cache.store[known.kinds[kind].store]) for kind in known.unwatched_jobs if kind in known.kinds)
    above = [(kind, *key) for kind, store in stores for key in store if namespace in ("", key[0])]
    return suspended_owners.candidates(cache, namespace) + [each for each in above if each[0] not in known.workloads]


def suspended(
    cache: caches.ClusterCache, owner: suspended_owners.Owner
) -> Iterator[tuple[observed_gangs.Identity, JsonObject]]:
    """Yield the gangs of one of the `owners` with its object, if it is suspended and `of_workload` does not show it."""
    (kind, namespace, name), known = owner, operators.registry()
    if kind in known.workloads:
        yield from suspended_owners.gangs(cache, owner)
        return
    item = cache.store[known.kinds[kind].store].get((namespace, name))
    if item and (item.get("spec") or {}).get("suspend") and not suspended_owners.awaits_kueue(cache, item):
        item = {**item, "kind": kind}
        yield from (
            (each.gang_identity_of_owner(namespace, name), item)
            for each in known.workloads.values()
            if each.find_embedded_workload_template(item)
        )


def of_owner(cache: caches.ClusterCache, owner: suspended_owners.Owner, known: Predictions) -> Iterator[Podless]:
    """Yield the gangs of a suspended job whose pods Muster would place."""
    for identity, item in suspended(cache, owner):
        if (workload := known.of(cache, identity, item)) is None:
            continue
        workload = workload_priorities.WorkloadPriorities(cache).apply(workload)
        where = observed_gangs.called(*owner)
        own = suspended_owners.workloads(cache, item)
        if suspended_owners.awaits_kueue(cache, item):
            yield Podless(workload, IN_KUEUE, _in_kueue(where, own[-1] if own else None), _since(item))
        else:
            remedy = f"set spec.active of its Kueue Workload {own[-1].name} to true" if own else "set suspend to false"
            why = f"{where} is suspended, so it is not in the queue; to resume it, {remedy}"
            yield Podless(workload, SUSPENDED, why, _since(item))


def of_workload(cache: caches.ClusterCache, asked: kueue.Workload) -> Iterator[Podless]:
    """Yield the gang of a job that waits in Kueue and of which Muster sees only the Workload, such as a RayJob."""
    if asked.owner.kind in operators.registry().workloads or asked.of_plain_pods:
        return
    raw = cache.store["workloads.raw"].get((asked.namespace, asked.name))
    if not (raw and suspended_owners.is_queued(asked)):
        return
    unnamed = observed_gangs.Identity(asked.namespace, asked.name, identities.ANNOTATED, asked.owner.name)
    identity = identities.of_workload(raw) or unnamed
    templates, gang = _Templates(cache, asked.namespace), None
    with contextlib.suppress(ValueError):  # Its size is then unknown.
        sets = (each for each in asked.podsets if each.count and each.template.has_devices)
        roles = tuple(gangs.Role(each.name, each.count, templates.request(each.template)) for each in sets)
        gang = gangs.Gang(identity.key, roles, cache.tenant(asked.namespace), asked.priority) if roles else None
    if templates.concern_muster:
        where = observed_gangs.called(asked.owner.kind or "Workload", asked.namespace, asked.owner.name or asked.name)
        workload = observed_gangs.ObservedGang(identity, asked.owner, gang)
        yield Podless(workload, IN_KUEUE, _in_kueue(where, asked), _since(raw))


def named(cache: caches.ClusterCache, namespace: str, kind: str, name: str) -> Podless | None:
    """Find a job without pods by its own name or its gang's. The kind "gang" matches any."""

    def found() -> Iterator[Podless]:
        for owner in owners(cache, namespace):
            if owner[2] in name:
                yield from of_owner(cache, owner, Predictions())
        for each in cache.store[kueue.WORKLOADS].values():
            if each.namespace == namespace and each.owner.name in name:
                yield from of_workload(cache, each)

    for each in found():
        identity, owner = each.workload.identity, each.workload.owner
        if name in (identity.name, owner.name) and kind.lower() in ("gang", "gangplacement", owner.kind.lower()):
            return each
    return None


def _predicted(
    cache: caches.ClusterCache, identity: observed_gangs.Identity, item: JsonObject
) -> observed_gangs.ObservedGang | None:
    templates = _Templates(cache, identity.namespace)
    workload = observed_gangs.ObservedGang(
        identity, gang_specs.owner_of(item, "", item.get("kind") or identity.kind), None
    )
    with contextlib.suppress(ValueError):  # An invalid job is suspended all the same, and its size unknown.
        is_own = workload.owner.kind == identity.kind
        described = (
            item if is_own else operators.registry().workloads[identity.kind].find_embedded_workload_template(item)
        )
        admitted = pod_defaults.applied(described, cache.pod_defaults(identity.namespace))
        objects = cached_objects.CachedObjects(
            cache,
            lambda kind, namespace, name, stored: (
                admitted if (kind, name) == (identity.kind, identity.owner) else stored
            ),
        )
        stages = recognition.expected(identity, objects, templates.request)
        largest = max(stages, key=lambda each: each.gang.gpus if each.gang else 0, default=workload)
        workload = replace(workload, gang=largest.gang)
    return workload if templates.concern_muster else None


def _in_kueue(where: str, workload: kueue.Workload | None) -> str:
    if workload is None:
        return f"{where} names a Kueue queue, but has no Workload yet; if this persists, check that Kueue is running"
    if workload.admitted:
        return f"Kueue has admitted {where}, but has not resumed it yet"
    because = f": {workload.refusal}" if workload.refusal else ""
    return f"{where} is suspended until Kueue admits its Workload {workload.name}{because}"


def _since(item: JsonObject) -> str:
    conditions = (item.get("status") or {}).get("conditions") or ()
    true = (each for each in conditions if (each.get("type"), each.get("status")) == (SUSPENDED, "True"))
    suspended_at = next((each.get("lastTransitionTime") for each in true), "")
    return str(suspended_at or item["metadata"].get("creationTimestamp") or "")
