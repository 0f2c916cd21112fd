"""Protects gangs whose high priority is set only on their PodGroup.

kube-scheduler sees only pod priorities, so it would preempt their pods for the CPU-only master of a lower-priority
gang.
"""

from collections.abc import Iterator
from typing import NamedTuple

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.gang import decision_machine
from scheduler.core.gang.diagnosis import preemptible_gangs
from scheduler.core.model import gangs, names
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import pods


class MemberHold(NamedTuple):
    """The reason why a member stays gated, and when to check again."""

    recheck_at: float
    cause: Cause


def hold_member(ctx: Context, gang: TrackedGang, asked: gangs.Gang, member: pods.Pod, now: float) -> MemberHold | None:
    """Keep a pod without devices gated if kube-scheduler would preempt a higher-priority gang to fit it.

    The caller must poll, because no pod of the gang changes when capacity is freed.
    """
    machine, fleet = ctx.machine, ctx.compiled.topology
    preempts = member.preempts and not member.binds_directly
    if names.GATE not in member.gates or not preempts or len(fleet.nodes) < len(ctx.cache.store["nodes"]):
        return None
    exposed = [
        each
        for each in machine.placed_gangs
        if each.gang.kube_scheduler_priority < member.priority and each.gang.priority > asked.priority
    ]
    if not exposed:
        return None
    if ctx.cache.awaits_labels(member.nodes):
        return MemberHold(now + patience.LOOK_S, Cause.from_facts("NodeLabelsPending", pod=member.name))
    own = {gang.key} if gang.plan is None else set()  # kube-scheduler does not see reservations
    leaving, least = (
        own | preemptible_gangs.names_of_possible_victims(machine, asked),
        min(each.gang.kube_scheduler_priority for each in exposed),
    )
    usable = node_masks.find_eligible_nodes(fleet, member.nodes).allowed_by_all_constraints & machine.snapshot.up
    if (usable & _has_capacity(machine, member, leaving, least)).any():
        return None
    theirs = {each.gang.name for each in exposed}
    nodes = sorted({fleet.nodes[row].name for each in exposed for row in each.placement.nodes if usable[row]})
    hit = (
        ctx.cache.plans.holders.get(pod.uid)
        for node in nodes
        for pod in _victims(ctx.cache, member, node, leaving, theirs)
    )
    other = next((name for name in hit if name in theirs), "")
    if not other:
        return None
    victim = other if other.startswith(f"{member.namespace}/") else ""
    return MemberHold(now + patience.BEHIND_S, Cause.from_facts("MemberWouldPreempt", pod=member.name, victim=victim))


def _has_capacity(
    machine: decision_machine.MachineView, member: pods.Pod, leaving: set[str], least: int
) -> node_masks.Mask:
    """Return a mask of the nodes where `member` fits without the `leaving` gangs and all pods below priority `least`.

    kube-scheduler preempts those pods first.
    """
    foreign = machine.foreign
    gangs_gone = [
        each for each in machine.placed_gangs if each.gang.name in leaving or each.gang.kube_scheduler_priority < least
    ]
    freed_holders = (
        foreign.preemptible_pods_on((node.name for node in machine.scoring.topology.nodes), least) | foreign.terminating
    )
    freed_holders |= {holder for holder, name in foreign.members.items() if name in leaving}
    available = foreign.snapshot_without_holders(
        machine.snapshot, freed_holders, [grant for each in gangs_gone for grant in each.placement.grants]
    )
    return (available.cpu_free >= member.cpu_milli) & (available.memory_free >= member.memory_mib)


def _victims(
    cache: caches.ClusterCache, member: pods.Pod, name: str, leaving: set[str], theirs: set[str]
) -> Iterator[pods.Pod]:
    """Yield the pods that kube-scheduler would preempt on node `name` to fit `member`.

    It spares every pod that still fits, highest priority first. At equal priority, pods of the gangs in `theirs` are
    assumed to be spared last.
    """
    node = cache.live.node(name)
    there = [pod for pod in cache.indexed.on_node(name) if not (pod.finished or pod.deleting)]
    there = [pod for pod in there if cache.plans.holders.get(pod.uid) not in leaving]
    staying = [member, *(pod for pod in there if pod.priority >= member.priority)]
    cpu = (node.cpu_milli if node else 0) - sum(pod.cpu_milli for pod in staying)
    memory = (node.memory_mib if node else 0) - sum(pod.memory_mib for pod in staying)
    lower = [pod for pod in there if pod.priority < member.priority] if min(cpu, memory) >= 0 else []
    for pod in sorted(lower, key=lambda pod: (-pod.priority, cache.plans.holders.get(pod.uid) in theirs)):
        if pod.cpu_milli > cpu or pod.memory_mib > memory:
            yield pod
        else:
            cpu, memory = cpu - pod.cpu_milli, memory - pod.memory_mib
