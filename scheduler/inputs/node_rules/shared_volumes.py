"""Handles unbound PersistentVolumeClaims shared by several pods, where the first pod decides the volume's location.

A gang's pods that use such a claim go to one domain in which they can share the volume. Later pods join the earlier
ones.
"""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.core.model import node_constraints
from scheduler.core.snapshot import node_masks
from scheduler.inputs.cluster import caches, fleet
from scheduler.inputs.node_rules import assigned_domains, framework
from scheduler.inputs.objects import pods, volumes
from scheduler.inputs.workloads import observed_gangs


class SharedVolumes(framework.NodeRule):
    """Co-locates a gang's pods that share an unbound volume claim. It relies on the `wake_ups` of `VolumeBinding`."""

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Require the gang's pods that share an unbound PersistentVolumeClaim to run in one domain.

        The gang is rejected if they share a ReadWriteOncePod claim, because kube-scheduler would bind only the first
        pod.
        """
        cache, compiled = context.cache, context.compiled
        gang, tree = seen.gang, compiled.topology.tree
        users: dict[str, list[observed_gangs.Member]] = {}
        for member in seen.members if gang else ():
            for volume in member.pod.volumes if not member.pod.node else ():
                users.setdefault(volume.claim, []).append(member)
        for claim, members in sorted(users.items()):
            if gang is None or len(members) < 2:
                continue
            if problem := _for_one_pod(claim, [member.pod for member in members], cache):
                return replace(seen, gang=None, problem=problem)
            roles, keys = {member.role for member in members}, topology_keys(seen.identity.namespace, claim, cache)
            if level := _level(keys, compiled):
                gang = framework.in_one_domain(gang, roles, level, tree)
            for key in keys:
                parts_nodes = len(node_masks.label_values_by_node(compiled.topology, key).values) > 1
                if parts_nodes and not assigned_domains.is_level(key, compiled.topology, compiled.spellings):
                    gang = framework.on_one_value(gang, roles, key)
        return replace(seen, gang=gang)


def _for_one_pod(name: str, waiting: list[pods.Pod], cache: caches.ClusterCache) -> str:
    """Return an error message if several pods use the same ReadWriteOncePod claim, otherwise ""."""
    namespace, users = waiting[0].namespace, sorted({pod.name for pod in waiting if not pod.deleting})
    claim: volumes.VolumeClaim | None = cache.store["volumeclaims"].get((namespace, name))
    if claim is None or volumes.FOR_ONE_POD not in claim.modes or len(users) < 2:
        return ""
    return (
        f"PersistentVolumeClaim {namespace}/{name}, field spec.accessModes: is {volumes.FOR_ONE_POD}, but pods "
        f"{users[0]} and {users[1]} of one gang both name it; give each pod a claim of its own, or use ReadWriteMany"
    )


def beside(pod: pods.Pod, claim: str, cache: caches.ClusterCache) -> volumes.Terms:
    """Return node terms for where an unbound claim's volume will be, given an already placed user, or () without one."""
    nodes = (cache.live.node(cache.node_of(other)) for other in cache.sharing(pod, claim))
    node = next((node for node in nodes if node is not None), None)
    labels = {} if node is None else dict(node.labels)
    keys = [key for key in topology_keys(pod.namespace, claim, cache) if key in labels] if labels else []
    cache.look_for(node_constraints.NodeConstraints(tuple(node_constraints.Requirement(key, "Exists") for key in keys)))
    return (tuple(node_constraints.Requirement(key, "In", (labels[key],)) for key in keys),) if keys else ()


def _level(keys: list[str], compiled: fleet.Compiled) -> str:
    """Return the finest topology level that corresponds to any of a volume's topology `keys`, or "" if none does."""
    tree, spellings = compiled.topology.tree, compiled.spellings
    named = (spellings.get(key) or spellings.get(key.rpartition("/")[2], "") for key in keys)
    levels = {tree.level_index(level): level for level in named if level}
    return levels.get(max((index for index in levels if index is not None), default=None), "")


def topology_keys(namespace: str, name: str, cache: caches.ClusterCache) -> list[str]:
    """Predict the topology keys of an unbound claim's volume. Return [] if it is bound or will be usable anywhere."""
    claim: volumes.VolumeClaim | None = cache.store["volumeclaims"].get((namespace, name))
    if claim is None or claim.volume:
        return []
    called, storage_class = volumes.storage_class(claim.storage_class, cache.store["storageclasses"])
    if storage_class is None or not storage_class.waits:
        return []
    like = (volume.nodes for volume in cache.store["volumes"].values() if volume.storage_class == called)
    keys = sorted(set(_labels(storage_class.nodes)).union(*(_labels(terms) for terms in like)))
    return keys or ([volumes.ZONES[0]] if claim.modes and claim.modes <= volumes.ONE_NODE else [])


def _labels(terms: volumes.Terms) -> Iterator[str]:
    yield from (requirement.key for term in terms for requirement in term if not requirement.field)
