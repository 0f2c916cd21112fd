"""Limits the pods on a node to the number that its free local PersistentVolumes can serve.

kube-scheduler picks volumes pod by pod at binding time, so a plan must leave enough for every pod. The same applies to
volumes that a CSI driver will provision from a node's own storage.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.core.model import causes, fabrics, gangs, levels, node_constraints
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import framework, storage_capacity
from scheduler.inputs.objects import pods, volumes
from scheduler.inputs.workloads import observed_gangs


class LocalDisks(framework.NodeRule):
    """Ensures that every pod finds free local volumes on its node."""

    wake_ups = storage_capacity.StorageCapacity.wake_ups

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        return bool(pod.mounts)

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_constraints.Requirement]:
        """For a pod with several claims for local volumes, require a node with a separate free volume for each.

        Claims are matched smallest first, each to the smallest suitable volume.
        """
        cache = context.cache
        wanted = sorted(dict.fromkeys(_wanted(pod, cache)), key=lambda each: each[1][1].mib)
        by_node: dict[str, list[volumes.Volume]] = {}
        for volume in sorted(unclaimed(cache), key=lambda volume: volume.mib) if len(wanted) > 1 else ():
            if any(volume.suits(key, claim, storage) for storage, (key, claim) in wanted):
                by_node.setdefault(_node(volume), []).append(volume)
        if not by_node or "" in by_node:
            return
        named, able = _by_hostname(cache), []
        for node, disks in by_node.items():
            for storage, (key, claim) in wanted:
                disk = next((disk for disk in disks if disk.suits(key, claim, storage)), None)
                if disk is None:
                    break
                disks.remove(disk)
            else:
                able.append(named.get(node, node))
        why = f"too few free PersistentVolumes for its {len(wanted)} claims"
        yield node_constraints.build_allowed_nodes_requirement(sorted(able), why, causes.Source.VOLUMES)

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Add per-node pod limits from free local storage, shared with other gangs that need the same StorageClass.

        Ungated pods count until their claims are bound, because their volumes look free until then. A claim shared by
        several pods takes only one volume, so it sets no limit within a gang or for pods that join its first user.
        """
        cache = context.cache
        members = [
            each for each in seen.members if not (each.pod.node or each.pod.ungated) or _lacks_disks(each.pod, cache)
        ]
        waiting = [member.pod for member in members]
        if seen.gang is None or not any(pod.volumes for pod in waiting):
            return seen
        wanted = [{key: storage for storage, (key, _) in _wanted(pod, cache)} for pod in waiting]
        users = Counter(key for own in wanted for key in own)
        needs = [
            Counter(storage for key, storage in own.items() if users[key] == 1 and not _follows(pod, key, cache))
            for pod, own in zip(waiting, wanted, strict=True)
        ]
        rules = [
            (_rule(pod, storage, max(each), cache), roles) for storage, pod, each, roles in _by_class(members, needs)
        ]
        sizes = [storage_capacity.needed(pod, cache) for pod in waiting]
        # Use the smallest request, so that a gang whose volumes fit never waits.
        rules += (
            (_storage_rule(storage, min(each), cache), roles) for storage, _, each, roles in _by_class(members, sizes)
        )
        added = (replace(rule, for_roles=roles) for rule, roles in rules if rule)
        return replace(seen, gang=replace(seen.gang, balances=tuple(sorted({*seen.gang.balances, *added}))))


def _follows(pod: pods.Pod, claim: str, cache: caches.ClusterCache) -> bool:
    """Return whether an unplaced pod shares the PersistentVolumeClaim ``namespace/name`` with an already placed pod."""
    return not cache.node_of(pod) and any(cache.sharing(pod, claim.partition("/")[2]))


def _lacks_disks(pod: pods.Pod, cache: caches.ClusterCache) -> bool:
    return any(_wanted(pod, cache)) or bool(storage_capacity.needed(pod, cache))


def _by_class(
    members: Sequence[observed_gangs.Member], needs: Sequence[Counter[str]]
) -> Iterator[tuple[str, pods.Pod, list[int], tuple[str, ...]]]:
    """Yield ``(StorageClass, first pod, amount per pod, roles)`` for each class that every pod of some role needs.

    The roles are () if all roles need it.
    """
    pairs = list(zip(members, needs, strict=True))
    for storage in sorted({storage for need in needs for storage in need}):
        without = {member.role for member, need in pairs if not need[storage]}
        if own := [(member, need[storage]) for member, need in pairs if member.role not in without]:
            roles = tuple(sorted({member.role for member, _ in own})) if without else ()
            yield storage, own[0][0].pod, [need for _, need in own], roles


def _storage_rule(storage: str, mib: int, cache: caches.ClusterCache) -> gangs.Balance | None:
    """Return a rule that limits the pods per node by free CSI capacity, at `mib` per pod, or None if there is no limit."""
    fitting = storage_capacity.pods_per_node(storage, mib, cache)
    limits = any(most < storage_capacity.MOST_PODS for most in fitting.values())
    return _balance(f"{storage}, {mib} MiB a pod", fitting) if limits else None


def unclaimed(cache: caches.ClusterCache) -> Iterator[volumes.Volume]:
    """Yield the PersistentVolumes that no claim names. A claim can show the binding before its volume does."""
    taken = {claim.volume for claim in cache.store["volumeclaims"].values()}
    return (volume for (_, name), volume in cache.store["volumes"].items() if name not in taken)


def _by_hostname(cache: caches.ClusterCache) -> dict[str, str]:
    """Map hostname labels to node names, which differ in some clouds."""
    return {dict(node.labels).get(levels.HOSTNAME, name): name for (_, name), node in cache.store["nodes"].items()}


def _rule(pod: pods.Pod, storage: str, each: int, cache: caches.ClusterCache) -> gangs.Balance | None:
    """Return a rule that limits the pods per node by free local volumes of a class, at `each` volumes per pod.

    Return None if a suitable volume is not tied to a single node.
    """
    claims = [(key, claim) for name, (key, claim) in _wanted(pod, cache) if name == storage]
    free: Counter[str] = Counter()
    named = _by_hostname(cache)
    for volume in unclaimed(cache):
        if any(volume.suits(key, claim, storage) for key, claim in claims):
            node = _node(volume)
            if not node:
                return None
            free[named.get(node, node)] += 1
    return _balance(storage, {node: disks // each for node, disks in free.items()})


def _balance(storage: str, fitting: Mapping[str, int]) -> gangs.Balance | None:
    """Build a local storage rule that limits each node to its pod count in `fitting`, or return None if all counts are 0."""
    most = max(fitting.values(), default=0)
    if not most:
        return None
    there = tuple(sorted((node, most - pods_there) for node, pods_there in fitting.items() if pods_there < most))
    return gangs.Balance(
        fabrics.NODE_LEVEL,
        f"{gangs.LOCAL_DISK_GROUP_PREFIX}{storage}",
        most=most,
        there=there,
        source=causes.Source.LOCAL_DISKS,
    )


def _wanted(pod: pods.Pod, cache: caches.ClusterCache) -> Iterator[tuple[str, tuple[str, volumes.VolumeClaim]]]:
    """Yield ``(class, (key, claim))`` for the pod's unbound `WaitForFirstConsumer` claims without a provisioner."""
    for volume in pod.volumes:
        claim = storage_capacity.claim_of(pod, volume, cache)
        claim = claim or volumes.VolumeClaim(storage_class=volume.storage_class or None)
        name, storage = volumes.storage_class(claim.storage_class, cache.store["storageclasses"])
        if storage is not None and storage.waits and not storage.makes and not claim.volume:
            yield name, (f"{pod.namespace}/{volume.claim}", claim)


def _node(volume: volumes.Volume) -> str:
    """Return the hostname of a volume that is tied to a single node, or "" for any other volume."""
    for requirement in volume.nodes[0] if len(volume.nodes) == 1 else ():
        if requirement.key == levels.HOSTNAME and requirement.operator == "In" and len(requirement.values) == 1:
            return requirement.values[0]
    return ""
