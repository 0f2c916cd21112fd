"""Restricts a pod to the nodes on which all its volumes can be used.

A bound claim follows its volume's node affinity. A `WaitForFirstConsumer` claim can go wherever its StorageClass can
provision or has a free volume, and the first of its pods decides. Any other claim must be bound before planning,
because kube-scheduler rejects its pods on every node.
"""

import itertools
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import cast

from scheduler.core.model import causes, levels, node_constraints, requests
from scheduler.inputs.cluster import caches, subscriptions
from scheduler.inputs.node_rules import framework, local_disks, node_name, shared_volumes, storage_capacity
from scheduler.inputs.objects import pod_resources, pods, volumes
from scheduler.inputs.workloads import gang_specs

NAMED = 3
"""The maximum number of volume locations listed in a message."""


def _holder(pod: pods.Pod) -> object:
    """Return the pod state whose changes requeue gangs with volumes: its node, termination state and labels.

    Return None for a pod that has neither volumes nor devices.
    """
    return subscriptions.placement(pod) if pod.mounts or pod.has_devices else None


class VolumeBinding(framework.NodeRule):
    """Restricts a pod to the nodes that can access its volumes."""

    wake_ups: subscriptions.Topic = subscriptions.Topic(
        (*volumes.KINDS, "nodes", subscriptions.UNSCHEDULABLE_NODES, subscriptions.RESERVED_VOLUMES), _holder
    )

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        return bool(pod.mounts)

    def amend(
        self, pod: pods.Pod, nodes: node_constraints.NodeConstraints, cache: caches.ClusterCache
    ) -> node_constraints.NodeConstraints:
        """Restrict `nodes` to those on which all of the pod's volumes can be used.

        Raises
        ------
        NotYet
            A claim is missing, must be bound first, cannot get a volume near the pod's other volumes, or is in
            exclusive use by another pod.
        """
        places = {volume.claim: _nodes(pod, volume, cache) for volume in pod.volumes}
        _check_together(pod.namespace, places, cache)
        return volumes.joined(nodes, [_named(pod, terms) for terms in places.values()])

    def admit(self, pod: pods.Pod, request: requests.PodRequest, context: framework.Context) -> requests.PodRequest:
        """Return the request unchanged, but raise `NotYet` if a pod created with `spec.nodeName` lacks its volumes."""
        if pod.node and pod.volumes and node_name.is_fixed(pod, context.cache):
            context.cache.subscribe(pod, self.wake_ups)
            check_without_scheduler(pod, context.cache)
        return request


def check_without_scheduler(pod: pods.Pod, cache: caches.ClusterCache) -> None:
    """Hold back a pod created with `spec.nodeName`, so that it gets no devices before it can get its volumes.

    Raises
    ------
    NotYet
        A claim that a container uses is missing, or is unbound and has no selected node.
    """
    for volume in (volume for volume in pod.volumes if volume.used):
        claim: volumes.VolumeClaim | None = cache.store["volumeclaims"].get((pod.namespace, volume.claim))
        key = f"{pod.namespace}/{volume.claim}"
        if claim is None:
            raise gang_specs.NotYet(f"PersistentVolumeClaim {key}, which does not exist")
        if claim.volume and not claim.bound:
            raise gang_specs.NotYet(f"PersistentVolumeClaim {key} to be bound to volume {claim.volume}")
        if claim.volume or claim.selected:
            continue
        name, storage = volumes.storage_class(claim.storage_class, cache.store["storageclasses"])
        if storage is None or not storage.waits or cache.meant.get(key):
            raise gang_specs.NotYet(f"PersistentVolumeClaim {key} to be bound to a volume")
        node = cache.live.node(pod.node)
        host = dict(node.labels if node else ()).get(levels.HOSTNAME, pod.node)
        raise gang_specs.NotYet(
            f"a volume for PersistentVolumeClaim {key}: class {name} provides one only when kube-scheduler places a "
            "pod, and kube-scheduler skips pods that set spec.nodeName; recreate the pod with the nodeSelector "
            f"{levels.HOSTNAME}: {host} instead"
        )


def bound(pod: pods.Pod, cache: caches.ClusterCache) -> volumes.Terms:
    """Return the combined node affinity terms of the pod's bound volumes, or () if they allow every node."""
    claims = (cache.store["volumeclaims"].get((pod.namespace, volume.claim)) for volume in pod.volumes)
    own = (cache.store["volumes"].get(("", claim.volume)) for claim in claims if claim is not None and claim.volume)
    places = [terms for volume in own if volume is not None and (terms := volume.among(cache.zone_labels))]
    terms = tuple(tuple(itertools.chain(*each)) for each in itertools.product(*places))
    return terms if all(terms) else ()


def _check_together(namespace: str, places: Mapping[str, volumes.Terms], cache: caches.ClusterCache) -> None:
    """Raise `NotYet` if an unbound claim can get a volume only on nodes that cannot access a bound volume of the pod."""
    claims = cache.store["volumeclaims"]
    bound = [name for name in places if (claim := claims.get((namespace, name))) is not None and claim.volume]
    for (name, terms), other in itertools.product(places.items(), bound):
        pairs = list(itertools.product(terms, places[other]))
        if name not in bound and pairs and all(itertools.starmap(exclude, pairs)):
            there, elsewhere = (node_constraints.NodeConstraints(terms=each[:NAMED]) for each in (places[other], terms))
            more = " and other places" if len(terms) > NAMED else ""
            raise gang_specs.NotYet(
                f"a volume for PersistentVolumeClaim {namespace}/{name} on the nodes of claim {other} ({there}); "
                f"so far it can get one only at {elsewhere}{more}"
            )


def exclude(first: Sequence[node_constraints.Requirement], second: Sequence[node_constraints.Requirement]) -> bool:
    """Return whether two node selector terms contradict each other, by `In` requirements with disjoint values.

    Transient requirements in `first` are ignored, because they carry their own explanation.
    """
    return any(
        (own.key, own.operator, other.operator) == (other.key, "In", "In") and set(own.values).isdisjoint(other.values)
        for own, other in itertools.product(first, second)
        if not own.passing
    )


def _named(pod: pods.Pod, terms: volumes.Terms) -> volumes.Terms:
    """Flag the requirements in `terms` as coming from a volume, except those that the pod's own selector also has."""
    own = pod.nodes.selector
    return tuple(tuple(each if each in own else replace(each, volume=True) for each in term) for term in terms)


def _nodes(pod: pods.Pod, volume: pod_resources.ClaimedVolume, cache: caches.ClusterCache) -> volumes.Terms:
    claim = storage_capacity.claim_of(pod, volume, cache)
    key = f"{pod.namespace}/{volume.claim}"
    if claim is not None and claim.deleting:
        raise gang_specs.NotYet(f"PersistentVolumeClaim {key}, which is being deleted, to be recreated")
    if claim is not None and volume.coming is not None and pod.uid in cache.by_uid and claim.owner != pod.uid:
        raise gang_specs.NotYet(f"PersistentVolumeClaim {key}, which was not created for this pod, to be deleted")
    if claim is not None and volumes.FOR_ONE_POD in claim.modes:
        _check_alone(pod, volume, cache)
    if claim is not None and claim.volume:
        there: volumes.Volume | None = cache.store["volumes"].get(("", claim.volume))
        if there is None:
            raise gang_specs.NotYet(f"PersistentVolume {claim.volume} of claim {key}, which does not exist")
        if not claim.bound:
            raise gang_specs.NotYet(f"PersistentVolumeClaim {key} to be bound to volume {claim.volume}")
        return there.among(cache.zone_labels)
    # A template's claims do not exist yet.
    if claim is None and (volume.storage_class is None or pod.uid in cache.by_uid):
        raise gang_specs.NotYet(f"PersistentVolumeClaim {key}, which does not exist")
    wanted = claim.storage_class if claim is not None else volume.storage_class or None
    name, storage = volumes.storage_class(wanted, cache.store["storageclasses"])
    if claim is None or (claim is volume.coming and not (storage and storage.waits)):
        return storage.nodes if storage is not None else ()
    if storage is None or not storage.waits:
        raise gang_specs.NotYet(f"PersistentVolumeClaim {key} to be bound to a volume")
    for meant in (cache.store["volumes"][each] for each in sorted(cache.meant.get(key, ()))):
        if meant.suits(key, claim, name):  # A volume that is pre-bound to the claim takes precedence.
            return cast(volumes.Terms, meant.nodes)
    if claim.selected:
        # This lasts until the CSI driver gives up on that node.
        why = f"its volume is being provisioned for node {claim.selected}"
        if ("", claim.selected) not in cache.store["nodes"]:
            why = (
                f"PersistentVolumeClaim {volume.claim} is promised to node {claim.selected}, which no longer exists; "
                f"unless its storage driver does so, remove the claim's annotation {volumes.SELECTED_NODE}"
            )
        return ((node_constraints.build_allowed_nodes_requirement((claim.selected,), why, causes.Source.VOLUMES),),)
    if beside := shared_volumes.beside(pod, volume.claim, cache):
        return beside
    if not storage.makes:
        return _free(key, claim, name, cache)
    ready = _ready(pod, key, claim, name, cache) if storage.nodes else set()
    return () if () in ready else tuple(sorted({*storage.nodes, *ready}))


def _ready(
    pod: pods.Pod, key: str, claim: volumes.VolumeClaim, name: str, cache: caches.ClusterCache
) -> set[tuple[node_constraints.Requirement, ...]]:
    """Return the node terms of free volumes that match a claim. kube-scheduler tries those before provisioning.

    A location counts only if it has a volume for each such claim of the gang, because a plan may put all pods there.
    """
    if not any(volume.suits(key, claim, name) for volume in cache.store["volumes"].values() if volume.free):
        return set()
    able = (volume for volume in local_disks.unclaimed(cache) if volume.suits(key, claim, name))
    places = Counter(term for volume in able for term in volume.nodes or ((),))
    gang = cache.gang_of(pod)
    members = [pod, *(cache.gangs.members(gang.key) if gang else ())]
    rivals = {volume.claim for member in members if not member.is_finished_or_abandoned for volume in member.volumes}
    needed = sum(
        _lacks_volume(cache.store["volumeclaims"].get((pod.namespace, rival)), name, cache) for rival in rivals
    )
    return {term for term, count in places.items() if count >= needed}


def _lacks_volume(claim: volumes.VolumeClaim | None, name: str, cache: caches.ClusterCache) -> bool:
    """Return whether a claim may still bind a free volume of the class `name`. A claim that does not exist yet may."""
    if claim is None:
        return True
    of_class = volumes.storage_class(claim.storage_class, cache.store["storageclasses"])[0] == name
    return of_class and not (claim.volume or claim.selected)


def _free(key: str, claim: volumes.VolumeClaim, name: str, cache: caches.ClusterCache) -> volumes.Terms:
    """Return the node terms of the free volumes that match a claim, () for any node. Raise `NotYet` if none matches."""
    able = [volume.nodes for volume in local_disks.unclaimed(cache) if volume.suits(key, claim, name)]
    if not able:
        raise gang_specs.NotYet(f"a free PersistentVolume of class {name} for claim {key}")
    return () if () in able else tuple(sorted({term for terms in able for term in terms}))


def _check_alone(pod: pods.Pod, volume: pod_resources.ClaimedVolume, cache: caches.ClusterCache) -> None:
    """Raise `NotYet` if a ReadWriteOncePod claim is used by another placed pod or reserved for another gang."""
    for other in cache.sharing(pod, volume.claim):
        if other.uid not in cache.plans.thought_away:
            raise gang_specs.NotYet(
                f"pod {other.key} to terminate, which has exclusive use of PersistentVolumeClaim {volume.claim}"
            )
    gang = cache.gang_of(pod)
    kept_for, _ = cache.plans.kept_volumes.get((pod.namespace, volume.claim), ("", 0.0))
    if kept_for and (gang is None or gang.key != kept_for):
        raise gang_specs.NotYet(f"PersistentVolumeClaim {volume.claim}, which is reserved for gang {kept_for}")
