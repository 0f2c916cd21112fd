"""Explains a workload of any kind through the gangs that it owns, directly or through other objects.

An InferencePool owns no pods, and stands for the replicas that it selects. Labels can also name a unit of serving.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

import msgspec

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.messages import workload_names
from scheduler.controller.writer import inference_pools
from scheduler.endpoints.explain import answer_types, explain_gangs, explain_units
from scheduler.endpoints.explain.queue import podless_gangs
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import served_pools
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import identities, observed_gangs, operators, owner_chains, services, well_known

ANY = ("gang", "gangplacement")
"""The kinds that stand for a gang's own name, or for an owner of any kind."""

BUILT_IN = {"Pod": "v1", "Deployment": "apps/v1", "StatefulSet": "apps/v1"}
"""The API versions of the kinds that have gangs, but no operator."""


SHORT_NAMES = {
    "dset": "disaggregatedset",
    "disaggset": "disaggregatedset",
    "dgd": "dynamographdeployment",
    "llmisvc": "llminferenceservice",
    "infpool": "inferencepool",
}
"""The short names of the kinds that name a unit of serving. The plugin asks the API server for those of other kinds."""


class Wanted(NamedTuple):
    """The object that a request names. `kind` is in lower case, and `group` is "" if any API group will do."""

    namespace: str
    kind: str
    group: str
    name: str

    def matches(self, owner: pods.Owner) -> bool:
        is_in_group = not owner.api_version or paths.is_in_group(owner.api_version, self.group)
        return owner.name == self.name and is_in_group and self.kind in (*ANY, owner.kind.lower())


class _Owned(NamedTuple):
    """A gang, the lowest of its owners that matches the request, and its description if it has no pods."""

    gang: tracked_gangs.TrackedGang
    owner: pods.Owner
    podless: podless_gangs.Podless | None = None


def wanted(cache: caches.ClusterCache, namespace: str, kind: str, name: str) -> Wanted:
    """Read ``KIND[[.VERSION].GROUP]``. Known kinds may be in the plural. A Kueue Workload stands for its job."""
    word, _, group = kind.lower().partition(".")
    known = (*operators.registry().gangs, *services.SERVICE_KINDS_BY_STORE.values(), inference_pools.KIND)
    known += tuple(row.kind for row in served_pools.UNITS)
    word = next((each for each in (*ANY, *map(str.lower, known)) if word == f"{each}s"), SHORT_NAMES.get(word, word))
    queued = cache.store[kueue.WORKLOADS].get((namespace, name)) if word == well_known.WORKLOAD.lower() else None
    if queued and queued.owner.kind:
        return Wanted(namespace, queued.owner.kind.lower(), "", queued.owner.name)
    return Wanted(namespace, word, group, name)


def explain(explainer: explain_gangs.Explain, asked: Wanted, most: int) -> Callable[[], answer_types.Gang] | None:
    """Return a job that explains the first gang of a workload and lists up to `most` of its gangs.

    Gangs that are not running come first. Returns None if the workload has no gang now. Raises `Ambiguous` if objects
    of several kinds have the name.
    """
    if not (found := _of_one_object(asked, _owned(explainer, asked))):
        return None
    states = {each.gang.key: each.podless.state if each.podless else explainer.state(each.gang) for each in found}
    is_running = {key: state == tracked_gangs.State.RUNNING.value for key, state in states.items()}
    found.sort(key=lambda each: (is_running[each.gang.key], len(each.gang.key), each.gang.key))  # x-2 before x-10
    first = explainer.gang(asked.namespace, ANY[0], found[0].gang.workload.identity.name)
    nodes = explainer.node_names()
    parts = [_part(explainer, each.gang, states[each.gang.key], nodes) for each in found[:most]]
    whole = answer_types.Workload(kind=found[0].owner.kind, name=asked.name, total=len(found), gangs=parts)
    units = explain_units.describe(explainer, (each.gang for each in found))
    return lambda: msgspec.structs.replace(first(), workload=whole, units=units)


def explain_gang(
    explainer: explain_gangs.Explain, namespace: str, kind: str, name: str
) -> Callable[[], answer_types.Gang]:
    """Return the job of `Explain.gang`, whose answer also has the gang's unit of serving."""
    job, gang = explainer.gang(namespace, kind, name), explainer.find(namespace, kind, name)
    units = explain_units.describe(explainer, [gang] if gang else [])
    return lambda: msgspec.structs.replace(job(), units=units)


def gang_owner(cache: caches.ClusterCache, asked: Wanted) -> tuple[str, str]:
    """Return the kind and name under which to look for the earlier gangs of a workload that has none now.

    They are those of the newest job that it has created, such as the JobSet of a TrainJob, or else its own.
    """
    if asked.kind in (*ANY, well_known.POD_GROUP.lower()):  # Gangs of several kinds are defined by a PodGroup.
        return ANY[0], asked.name
    objects, workloads = cache.gangs.objects, operators.registry().workloads
    known = (*workloads, *BUILT_IN)
    if any(kind.lower() == asked.kind and not asked.matches(_watched(kind, asked.name)) for kind in known):
        return f"{asked.kind}.{asked.group}", asked.name  # Another API group has a kind of the same name.
    jobs = [
        (item["metadata"].get("creationTimestamp", ""), kind, name)
        for kind, operator in workloads.items()
        for (namespace, name), item in cache.store[operator.watches[0].store].items()
        if namespace == asked.namespace
        and any(map(asked.matches, owner_chains.controllers(objects, namespace, _watched(kind, name))))
    ]
    return max(jobs, default=("", asked.kind, asked.name))[1:]


def defines_gangs(kind: str) -> bool:
    """Return whether gangs are named after objects of a kind, so that the decision log can have them."""
    return kind.lower() in (*ANY, *map(str.lower, operators.registry().gangs))


def _owned(explainer: explain_gangs.Explain, asked: Wanted) -> list[_Owned]:
    """List the gangs that an object of this name owns. A suspended job stands for its last, terminating pods."""
    cache, namespace = explainer.loop.cache, asked.namespace
    here = {gang.key: gang for gang in explainer.seen() if gang.workload.identity.namespace == namespace}
    if asked.kind in ANY and f"{namespace}/{asked.name}" in here:
        return []  # `Explain.gang` knows a gang by its own name.

    pool = pods.Owner(inference_pools.API_VERSION, inference_pools.KIND, asked.name)
    if asked.kind not in ANY and asked.matches(pool):
        selected = {pod.uid for pod in inference_pools.members(cache, namespace, asked.name)}
        replicas = (gang for gang in here.values() if any(each.pod.uid in selected for each in gang.workload.members))
        return [_Owned(gang, pool) for gang in replicas] or _named_by_labels(asked, here.values())

    def lowest(*owners: pods.Owner) -> pods.Owner | None:
        above = (each for owner in owners for each in owner_chains.controllers(cache.gangs.objects, namespace, owner))
        return next(filter(asked.matches, owners), None) or next(filter(asked.matches, above), None)

    found, suspended, predictions = {}, set(), podless_gangs.Predictions()
    for kind, _, name in podless_gangs.owners(cache, namespace):
        if owner := lowest(_watched(kind, name)):
            for each in podless_gangs.of_owner(cache, (kind, namespace, name), predictions):
                found[each.workload.identity.key] = _Owned(tracked_gangs.TrackedGang(each.workload), owner, each)
                suspended |= {(kind, name)} if each.state == podless_gangs.SUSPENDED else set()
    for key, gang in here.items():
        owners = _direct_owners(cache, gang.workload)
        if suspended.isdisjoint((each.kind, each.name) for each in owners) and (owner := lowest(*owners)):
            found[key] = _Owned(gang, owner)
    return list(found.values()) or _named_by_labels(asked, here.values())


def _named_by_labels(asked: Wanted, here: Iterable[tracked_gangs.TrackedGang]) -> list[_Owned]:
    """List the replicas whose labels name the object. Muster does not watch all objects between it and its pods."""
    named = ((gang, next(filter(asked.matches, explain_units.named_by_labels(gang.workload)), None)) for gang in here)
    return [_Owned(gang, owner) for gang, owner in named if owner]


def _direct_owners(cache: caches.ClusterCache, workload: observed_gangs.ObservedGang) -> list[pods.Owner]:
    """List the object that defines a gang, the controllers of its pods, and its service with the service's controller."""
    identity = workload.identity
    owners = [workload.owner, *(member.pod.owner for member in workload.members)]
    named = [(identity.kind, identity.owner)]
    if parent := workload_names.parent(workload):
        named.append((parent.kind, parent.name))
        if spec := cache.services.spec(services.build_service_name(identity.namespace, parent.kind, parent.name)):
            owners.append(spec.controller)
    known = {(each.kind, each.name): each for each in owners}
    return list(dict.fromkeys((*(known.get(each, _watched(*each)) for each in named), *owners)))


def _watched(kind: str, name: str) -> pods.Owner:
    """Return a reference without a UID. It has an API version if the kind is built in, or an operator watches it."""
    watch = operators.registry().kinds.get(kind)
    return pods.Owner(watch.api_version if watch else BUILT_IN.get(kind, ""), kind, name)


def _of_one_object(asked: Wanted, found: list[_Owned]) -> list[_Owned]:
    """Return the gangs of the one object that is meant. A name alone means an object that defines gangs, if one has it."""
    defined = [each for each in found if asked.kind in ANY and each.gang.workload.identity.owner == asked.name]
    kinds = sorted({f"{each.owner.kind.lower()}/{asked.name}" for each in defined or found})
    if len(kinds) > 1:
        raise explain_gangs.Ambiguous(
            f"several workloads in namespace {asked.namespace} have this name: {', '.join(kinds)}; specify one of them"
        )
    return defined or found


def _part(
    explainer: explain_gangs.Explain, gang: tracked_gangs.TrackedGang, state: str, nodes: tuple[str, ...]
) -> answer_types.WorkloadGang:
    line = explainer.summarize_gang(gang)
    return answer_types.WorkloadGang(
        name=line.name,
        pod=line.owner if gang.workload.identity.kind == identities.STANDALONE else "",
        state=state,
        reason=line.reason,
        placed=line.placed,
        wanted=line.wanted,
        gpus=line.gpus,
        nodes=list(dict.fromkeys(each.node for each in explain_gangs.members(gang, nodes) if each.node)),
    )
