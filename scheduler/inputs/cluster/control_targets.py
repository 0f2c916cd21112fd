"""Finds the objects whose hold or PriorityOverride applies to a gang: its pods, and their owners in the informer store."""

import contextlib
from collections.abc import Iterator
from typing import Any, NamedTuple

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names
from scheduler.core.model.queue_controls import Target
from scheduler.inputs.cluster import cached_objects, caches, informer_store
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, observed_gangs, operators, services

SERVICE_STORES = {kind: store for store, kind in services.SERVICE_KINDS_BY_STORE.items()}


class Found(NamedTuple):
    """An object, and the value of its annotation `names.HOLD` or ""."""

    target: Target
    hold: str


def read(store: str, key: informer_store.Key, value: Any) -> Found | None:
    """Describe an object in the informer store, or return None if no gang is made of such objects."""
    if value is None:
        return None
    if store == "pods":
        return Found(Target("v1", "Pod", *key, value.uid), value.annotations.get(names.HOLD, ""))
    if store in services.SERVICE_KINDS_BY_STORE:
        return Found(Target(value.api_version, services.SERVICE_KINDS_BY_STORE[store], *key, value.uid), value.hold)
    watch = operators.registry().stores.get(store)
    return _of_item(watch.api_kind, value) if watch and watch.kind else None


def _of_item(kind: str, item: JsonObject) -> Found:
    metadata = item.get("metadata") or {}
    place = (metadata.get(field, "") for field in ("namespace", "name", "uid"))
    return Found(Target(item.get("apiVersion", ""), kind, *place), gang_specs.annotations(item).get(names.HOLD, ""))


def of_gang(cache: caches.ClusterCache, identity: observed_gangs.Identity) -> Iterator[Found]:
    """Yield the owners of a gang, and then those of its pods that have a hold or an override."""
    identity, space, objects = identities.base(identity), identity.namespace, cached_objects.CachedObjects(cache)
    members = [pod for pod in cache.gangs.members(identity.key) if not pod.is_finished_or_abandoned]
    examples = {pod.owner.uid: pod for pod in members if pod.owner.uid}.values()
    owners, seen = [pod.owner for pod in examples], set[str]()
    with contextlib.suppress(ValueError):  # The gang is invalid, and reports that.
        if item := operators.of(identity).find_owner_object(identity, objects):
            watch = operators.registry().kinds.get(identity.kind)
            yield _of_item(watch.api_kind if watch else identity.kind, item)
            owners.append(pods.controller(item.get("metadata") or {}))
    while owners:
        owner = owners.pop()
        item = None if owner.uid in seen else objects.get(owner.kind, space, owner.name)
        seen.add(owner.uid)
        if item and item["metadata"].get("uid") == owner.uid:
            yield _of_item(owner.kind, item)
            owners.append(pods.controller(item["metadata"]))
    for service in (own.service for own in map(services.service_membership_of_pod, examples) if own):
        store, key = SERVICE_STORES.get(service.kind), (space, service.name)
        if store and (found := read(store, key, cache.store[store].get(key))):
            yield found
    own = (pod for pod in members if names.HOLD in pod.annotations or pod.uid in cache.admission.overrides)
    yield from filter(None, (read("pods", (space, pod.name), pod) for pod in own))


def priority(cache: caches.ClusterCache, identity: observed_gangs.Identity) -> int | None:
    """Return the priority that an administrator has given a gang, the highest if its objects have several."""
    if not (overrides := cache.admission.overrides):
        return None
    uids = (each.target.uid for each in of_gang(cache, identity))
    return max((overrides[uid].priority for uid in uids if uid in overrides), default=None)


def is_deleted(cache: caches.ClusterCache, target: Target) -> bool:
    """Return whether the informer store lacks an object, and has no gap in which it might be."""
    key, cached = (target.namespace, target.name), cache.store
    for store in ("pods", *services.SERVICE_KINDS_BY_STORE, *operators.registry().stores):
        found = read(store, key, cached[store].get(key))
        if (found and found.target.uid == target.uid) or (store, key) in cached.left_out:
            return False
        if store in cached.unavailable and store.endswith(f"{target.kind.lower()}s"):
            return False
    return True
