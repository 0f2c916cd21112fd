"""Finds the jobs that create no pods because they are suspended, and tells Kueue's suspension from a user's."""

from collections.abc import Iterator

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.cluster import cached_objects, caches
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import gang_specs, observed_gangs, operators

QUEUE_NAME = f"{kueue.GROUP}/queue-name"

type Owner = tuple[str, str, str]
"""A kind, a namespace and a name."""


def candidates(cache: caches.ClusterCache, namespace: str = "") -> list[Owner]:
    """List the objects with pod templates, of one namespace or all."""
    stores = ((kind, cache.store[each.watches[0].store]) for kind, each in operators.registry().workloads.items())
    return [(kind, *key) for kind, store in stores for key in sorted(store) if namespace in ("", key[0])]


def gangs(cache: caches.ClusterCache, owner: Owner) -> Iterator[tuple[observed_gangs.Identity, JsonObject]]:
    """Yield an owner's gangs with its object, if it is suspended, has not ended, and is no part of another job."""
    (kind, namespace, name), known = owner, operators.registry().workloads
    operator, objects = known[kind], cached_objects.CachedObjects(cache)
    item = cache.store[operator.watches[0].store].get((namespace, name))
    if item is None or pods.controller(item["metadata"]).kind in known or "deletionTimestamp" in item["metadata"]:
        return
    identity = operator.gang_identity_of_owner(namespace, name)
    if operator.is_owner_suspended(identity, objects) and not operator.describe_owner_completion(
        identity, item, objects
    ):
        yield from ((each, item) for each in operator.expected_gang_identities(namespace, name, item))


def workloads(cache: caches.ClusterCache, item: JsonObject) -> list[kueue.Workload]:
    """Return the Kueue Workloads of a job or of its controller, such as the TrainJob of a JobSet."""
    uids, by_owner = (item["metadata"]["uid"], pods.controller(item["metadata"]).uid), cache.queued_workloads.by_owner
    return [cache.store[kueue.WORKLOADS][key] for uid in uids for key in sorted(by_owner.get(uid, ()))]


def is_queued(workload: kueue.Workload) -> bool:
    """Return whether a Workload awaits its admission."""
    return workload.active and not workload.deleting and workload.true.isdisjoint(("Admitted", "Finished"))


def awaits_kueue(cache: caches.ClusterCache, item: JsonObject) -> bool:
    """Return whether Kueue will resume a suspended job: it has an active Workload, or names a queue and has none yet."""
    own = workloads(cache, item)
    return any(is_queued(each) or each.reserved for each in own) if own else QUEUE_NAME in gang_specs.labels(item)
