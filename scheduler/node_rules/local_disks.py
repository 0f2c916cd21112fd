"""Disks that exist already, each on one node: a node takes no more pods than it has free disks for them.

The disks of a gang are chosen when its pods are bound, one after the other. A plan has to leave each of them one. The same
holds for volumes that a driver is still to make of a node's own storage.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.cluster import world
from scheduler.model import causes, fabrics, gangs, levels, node_admission
from scheduler.node_rules import framework, storage_capacity
from scheduler.objects import pods, volumes
from scheduler.workloads import observed_gangs


class LocalDisks(framework.NodeRule):
    """Leaves each pod a disk on its node."""

    wake_ups = storage_capacity.StorageCapacity.wake_ups

    def applies_to(self, pod: pods.Pod, known: world.World) -> bool:
        """Return whether a pod has volumes."""
        return bool(pod.mounts)

    def filter(self, pod: pods.Pod, context: framework.Context) -> Iterator[node_admission.Requirement]:
        """Yield where each of several claims finds a disk of its own: the smallest that suits, small claims first."""
        known = context.known
        wanted = sorted(dict.fromkeys(_wanted(pod, known)), key=lambda each: each[1][1].mib)
        by_node: dict[str, list[volumes.Volume]] = {}
        for volume in sorted(unclaimed(known), key=lambda volume: volume.mib) if len(wanted) > 1 else ():
            if any(volume.suits(key, claim, storage) for storage, (key, claim) in wanted):
                by_node.setdefault(_node(volume), []).append(volume)
        if not by_node or "" in by_node:
            return
        named, able = _by_hostname(known), []
        for node, disks in by_node.items():
            for storage, (key, claim) in wanted:
                disk = next((disk for disk in disks if disk.suits(key, claim, storage)), None)
                if disk is None:
                    break
                disks.remove(disk)
            else:
                able.append(named.get(node, node))
        why = f"too few free PersistentVolumes for its {len(wanted)} claims"
        yield node_admission.only(sorted(able), why, causes.Source.VOLUMES)

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Return a gang of which some roles need such disks, with the rule that it shares with others that need them.

        Pods that are released count until their claims are bound: their disks look free for so long. A claim of several pods
        takes one disk for all of them. It sets no limit within a gang, nor for pods that follow the first.
        """
        known = context.known
        members = [
            each for each in seen.members if not (each.pod.node or each.pod.released) or _lacks_disks(each.pod, known)
        ]
        waiting = [member.pod for member in members]
        if seen.gang is None or not any(pod.volumes for pod in waiting):
            return seen
        wanted = [{key: storage for storage, (key, _) in _wanted(pod, known)} for pod in waiting]
        users = Counter(key for own in wanted for key in own)
        needs = [
            Counter(storage for key, storage in own.items() if users[key] == 1 and not _follows(pod, key, known))
            for pod, own in zip(waiting, wanted, strict=True)
        ]
        rules = [
            (_rule(pod, storage, max(each), known), roles) for storage, pod, each, roles in _by_class(members, needs)
        ]
        sizes = [storage_capacity.needed(pod, known) for pod in waiting]
        # By the smallest need, so that no gang waits whose volumes fit.
        rules += (
            (_storage_rule(storage, min(each), known), roles) for storage, _, each, roles in _by_class(members, sizes)
        )
        added = (replace(rule, for_roles=roles) for rule, roles in rules if rule)
        return replace(seen, gang=replace(seen.gang, balances=tuple(sorted({*seen.gang.balances, *added}))))


def _follows(pod: pods.Pod, claim: str, known: world.World) -> bool:
    """Return whether a pod that waits gets the disk of a claim, ``namespace/name``, from one that has its place."""
    return not known.node_of(pod) and any(known.sharing(pod, claim.partition("/")[2]))


def _lacks_disks(pod: pods.Pod, known: world.World) -> bool:
    return any(_wanted(pod, known)) or bool(storage_capacity.needed(pod, known))


def _by_class(
    members: Sequence[observed_gangs.Member], needs: Sequence[Counter[str]]
) -> Iterator[tuple[str, pods.Pod, list[int], tuple[str, ...]]]:
    """Yield each class that all pods of some roles need: the first such pod, the need of each, and the roles, () for all."""
    pairs = list(zip(members, needs, strict=True))
    for storage in sorted({storage for need in needs for storage in need}):
        without = {member.role for member, need in pairs if not need[storage]}
        if own := [(member, need[storage]) for member, need in pairs if member.role not in without]:
            roles = tuple(sorted({member.role for member, _ in own})) if without else ()
            yield storage, own[0][0].pod, [need for _, need in own], roles


def _storage_rule(storage: str, mib: int, known: world.World) -> gangs.Balance | None:
    """Return how many pods of so many MiB the nodes take by the storage that is free; None where that sets no limit."""
    fitting = storage_capacity.pods_per_node(storage, mib, known)
    limits = any(most < storage_capacity.MOST_PODS for most in fitting.values())
    return _balance(f"{storage}, {mib} MiB a pod", fitting) if limits else None


def unclaimed(known: world.World) -> Iterator[volumes.Volume]:
    """Yield the volumes that no claim has; a claim may say so before its volume does."""
    taken = {claim.volume for claim in known.store["volumeclaims"].values()}
    return (volume for (_, name), volume in known.store["volumes"].items() if name not in taken)


def _by_hostname(known: world.World) -> dict[str, str]:
    """Return the names of nodes by their hostname label: in some clouds the two differ."""
    return {dict(node.labels).get(levels.HOSTNAME, name): name for (_, name), node in known.store["nodes"].items()}


def _rule(pod: pods.Pod, storage: str, each: int, known: world.World) -> gangs.Balance | None:
    """Return how many pods the nodes take that need `each` disks of a class; None where a disk can be used elsewhere too."""
    claims = [(key, claim) for name, (key, claim) in _wanted(pod, known) if name == storage]
    free: Counter[str] = Counter()
    named = _by_hostname(known)
    for volume in unclaimed(known):
        if any(volume.suits(key, claim, storage) for key, claim in claims):
            node = _node(volume)
            if not node:
                return None
            free[named.get(node, node)] += 1
    return _balance(storage, {node: disks // each for node, disks in free.items()})


def _balance(storage: str, fitting: Mapping[str, int]) -> gangs.Balance | None:
    """Return the rule by which each node takes so many pods; None where no node takes any."""
    most = max(fitting.values(), default=0)
    if not most:
        return None
    there = tuple(sorted((node, most - pods_there) for node, pods_there in fitting.items() if pods_there < most))
    return gangs.Balance(
        fabrics.NODE_LEVEL, f"{gangs.DISKS}{storage}", most=most, there=there, source=causes.Source.LOCAL_DISKS
    )


def _wanted(pod: pods.Pod, known: world.World) -> Iterator[tuple[str, tuple[str, volumes.VolumeClaim]]]:
    """Yield the claims of a pod that take a disk which exists when the pod is bound, by their class."""
    for volume in pod.volumes:
        claim = storage_capacity.claim_of(pod, volume, known)
        claim = claim or volumes.VolumeClaim(storage_class=volume.storage_class or None)
        name, storage = volumes.storage_class(claim.storage_class, known.store["storageclasses"])
        if storage is not None and storage.waits and not storage.makes and not claim.volume:
            yield name, (f"{pod.namespace}/{volume.claim}", claim)


def _node(volume: volumes.Volume) -> str:
    """Return the hostname of the only node on which a disk can be used, "" for any other volume."""
    for requirement in volume.nodes[0] if len(volume.nodes) == 1 else ():
        if requirement.key == levels.HOSTNAME and requirement.operator == "In" and len(requirement.values) == 1:
            return requirement.values[0]
    return ""
