"""Keeps the first of some pods that have to run beside each other where the volumes of the others can be used.

A volume can't follow a pod. If the first pod started in another zone, the one with the volume would wait for good, and no
autoscaler could help it.
"""

import time
from collections.abc import Iterator
from dataclasses import replace

from scheduler.apiserver import timestamps
from scheduler.kube.cluster import world
from scheduler.kube.cluster.node_choice import pod_affinity, volume_nodes
from scheduler.kube.gangs import observed_gangs
from scheduler.kube.loop import decisions, patience
from scheduler.kube.objects import node_selection, pods, volumes
from scheduler.kube.tracking import tracked_gangs
from scheduler.model import gangs, levels, node_admission


def beside(
    core: decisions.Decisions, gang: tracked_gangs.TrackedGang, workload: observed_gangs.ObservedGang, now: float
) -> observed_gangs.ObservedGang:
    """Return a lone pod that is the first of its kind, kept to the domains of its fellows' volumes while a node may come."""
    known = core.known
    if workload.gang is None or workload.identity.kind != "Pod" or len(workload.members) != 1:
        return workload
    pod = workload.members[0].pod
    if not pod.drawn or known.node_of(pod) or pod_affinity.is_drawn(pod, known) or volume_nodes.bound(pod, known):
        return workload
    left_s = timestamps.seconds(pod.created) + patience.NODE_S - time.time()
    if left_s <= 0 or not pod_affinity.beside(pod, pod, known):
        return workload
    tied = {terms: other for other in _fellows(core, pod) if (terms := volume_nodes.bound(other, known))}
    nodes = _around(pod, tuple(term for terms in tied for term in terms), known) if tied else None
    if nodes is None:
        return workload
    core.registry.look_at(gang, now + min(left_s + patience.LOOK_S, decisions.RENEW_S))
    why = (
        f"the volume of pod {min(other.name for other in tied.values())}, which has to run beside it "
        f"(this holds until the pod is {patience.NODE_S / 60:g} minutes old)"
    )
    there = node_admission.Requirement(node_admission.NAME, "In", nodes, field=True, passing=why)
    kept = gangs.with_nodes(workload.gang, lambda own: replace(own, selector=tuple(sorted({*own.selector, there}))))
    return replace(workload, gang=kept)


def _fellows(core: decisions.Decisions, pod: pods.Pod) -> Iterator[pods.Pod]:
    """Yield the pods that would have to follow a pod: those that wait, and those that a StatefulSet is about to make again."""
    known = core.known
    waiting = (other for other in known.indexed.of(known.indexed.waiting) if not other.deleting)
    last = (gang.last_pod for gang in core.registry.gangs.values() if gang.lone)
    remade = (other for other in last if other is not None and other.drawn and _is_remade(other, known))
    for other in (*waiting, *remade):
        if other.drawn and other.key != pod.key and pod_affinity.beside(other, pod, known):
            yield other


def _is_remade(pod: pods.Pod, known: world.World) -> bool:
    """Return whether a pod is gone or has lost its node, and its StatefulSet wants the next one."""
    if (pod.owner.api_version, pod.owner.kind) != ("apps/v1", "StatefulSet"):
        return False
    number, there = pod.name.removeprefix(f"{pod.owner.name}-"), known.pod((pod.namespace, pod.name))
    wanted = number.isdecimal() and int(number) in known.store["statefulsets"].get((pod.namespace, pod.owner.name), ())
    return wanted and (there is None or there.gone or known.live.is_absent(there.node))


def _around(pod: pods.Pod, places: volumes.Terms, known: world.World) -> tuple[str, ...] | None:
    """Return the nodes on which a pod is beside some places of volumes; None where it would wait for these in vain.

    That is so if it may use none of those nodes, or if a volume is on one node that is gone.
    """
    keys = [term.topology for term in pod.affinity if not term.apart]
    labels = {
        name: dict(node.labels) for (_, name), node in known.store["nodes"].items() if not known.live.is_absent(name)
    }
    domains = {name: tuple(own.get(key) for key in keys) for name, own in labels.items()}
    reached = {domains[name] for name, own in labels.items() if node_selection.selects(places, name, own)}
    if not reached:
        by_node = all(any(each.field or each.key == levels.HOSTNAME for each in term) for term in places)
        return None if by_node else ()
    own = tuple((*pod.nodes.selector, *term) for term in pod.nodes.terms or ((),))
    nodes = sorted(name for name, domain in domains.items() if domain in reached)
    able = not any(own) or any(node_selection.selects(own, name, labels[name]) for name in nodes)
    return tuple(nodes) if able else None
