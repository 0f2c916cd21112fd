"""Trace a gang's rejection back to the inter-pod rules that restrict its nodes."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.controller.messages import waits, wording
from scheduler.core.model import causes, levels, names, node_constraints, reasons
from scheduler.core.model.causes import Cause, Source
from scheduler.core.snapshot import node_masks, topologies
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import inter_pod_affinity
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs

wording.define(
    TopologyKeyMissing="its {rule} allows only nodes with the label {label}, its topologyKey",
    OnePodPerDomain="its podAntiAffinity allows only one of its pods for each value of {label}",
    AffinityToTerminating="the pods that its podAffinity selects are terminating; it can use other nodes when they are gone",
    PlacedOneByOne=(
        "standalone pods are placed one by one, and the first reserves no capacity for the others: delete the "
        "running ones, so that their replacements go where this pod fits too, or recreate them all with the "
        f"annotations {names.GANG_NAME} and {names.GANG_SIZE}"
    ),
    AntiAffinityToTerminating="a pod that this rule selects is terminating, and counts until it is gone",
    RolloutBlocked="its Deployment is being updated, and deletes an old pod first only if its maxUnavailable is above 0",
    TiedToDomain=(
        "its new pods must use the same {level} as its running pods: capacity elsewhere helps only if all pods are "
        "recreated"
    ),
)


def rules(wait: waits.Wait) -> Iterator[Cause]:
    """Yield causes for the pod affinity, anti-affinity, spread and topology rules behind a gang's rejection."""
    fleet, workload, refusal = wait.compiled.topology, wait.workload, wait.refusal
    members = [member.pod for member in workload.members]
    runs, ruled = any(pod.node for pod in members), (pod for pod in members if pod.nodes.selector or pod.caps)
    own = {cause for pod in ruled for cause in _of_pod(fleet, pod, refusal, runs)}
    yield from sorted(own, key=lambda cause: (cause.source, cause.facts))
    if workload.identity.kind == "Pod" and refusal.has_cause_from_source(Source.POD_AFFINITY):
        yield from _of_self_affinity(members, wait.cache)
    if refusal.has_cause_from_source(Source.POD_ANTI_AFFINITY) or any(
        cause.source is Source.POD_ANTI_AFFINITY for cause in own
    ):
        yield from _of_rollout(members, wait.cache)
    level = workload.gang.constraint.required if workload.gang and runs and not refusal.permanent else ""
    if level and not refusal.level and refusal.reason in reasons.COUNTABLE_SHORTAGES and fleet.tree.level_index(level):
        yield Cause.from_facts("TiedToDomain", level=level)


def _of_rollout(members: list[pods.Pod], cache: caches.ClusterCache) -> Iterator[Cause]:
    """Yield a cause if anti-affinity to a terminating pod, or to an old pod of a rolling update, blocks a pending pod."""
    waiting = [pod for pod in members if not pod.place]
    terms = {term for pod in waiting for term in pod.affinity if term.apart}
    others = [
        other
        for term in terms
        for other in cache.indexed.selected(term.pods)
        if other.node and not other.is_finished_or_abandoned
    ]
    if any(other.deleting for other in others):
        yield Cause("AntiAffinityToTerminating", Source.POD_ANTI_AFFINITY)
    elif any(gang_specs.updated_deployment((waiting[0], other)) for other in others):
        yield Cause("RolloutBlocked", Source.POD_ANTI_AFFINITY)


def _of_self_affinity(members: list[pods.Pod], cache: caches.ClusterCache) -> Iterator[Cause]:
    """Yield advice for standalone pods with affinity to each other: wait for terminating ones, or form a gang."""
    if any(not t.apart and t.pods.selects(pod.namespace, pod.labels, {}) for pod in members for t in pod.affinity):
        others = inter_pod_affinity.targets(members[0], cache)
        terminating = bool(others) and all(other.deleting for other in others)
        yield Cause("AffinityToTerminating", Source.POD_AFFINITY) if terminating else Cause("PlacedOneByOne")


def _of_pod(fleet: topologies.Topology, pod: pods.Pod, refusal: reasons.Rejection, runs: bool) -> Iterator[Cause]:
    """Yield causes for a pod's topologyKeys that nodes lack, and for anti-affinity that allows one pod per domain.

    If the gang `runs`, the rejection reports the domains of its other pods as excluded.
    """
    spreads = (*pod.spread, *(term for _, term in pod.spreads_of_others))
    beside = (term for term in pod.affinity if not term.apart)
    kinds = (Source.TOPOLOGY_SPREAD, "topology spread", spreads), (Source.POD_AFFINITY, "podAffinity", beside)
    for source, rule, terms in kinds:
        for label in (term.topology for term in terms if term.topology != levels.HOSTNAME):
            if _is_about(refusal, label) and _is_missing(fleet, pod, label):
                yield Cause.from_facts("TopologyKeyMissing", source, rule=rule, label=label)
    if refusal.reason is reasons.Reason.SPREAD or (refusal.reason is reasons.Reason.CLOSED and runs):
        apart = {term.topology for term in pod.affinity if term.apart}
        for label, most in pod.caps:
            if label in apart and most == 1:
                yield Cause.from_facts("OnePodPerDomain", Source.POD_ANTI_AFFINITY, label=label)


def _is_about(refusal: reasons.Rejection, label: str) -> bool:
    """Return whether the reasons why a gang cannot be placed include an inter-pod rule or node selector that uses `label`."""
    about = (
        (cause.get_fact("label"), cause.get_fact("nodes")) for cause in causes.flatten_nested_causes(refusal.causes)
    )
    return any(
        label == own or (isinstance(nodes, node_constraints.NodeConstraints) and label in nodes.label_keys)
        for own, nodes in about
    )


def _is_missing(fleet: topologies.Topology, pod: pods.Pod, label: str) -> bool:
    """Return whether some node is excluded for the pod only because it lacks `label`."""
    others = tuple(each for each in pod.nodes.selector if each != node_constraints.Requirement(label, "Exists"))
    without, selected = (
        node_masks.find_eligible_nodes(fleet, replace(pod.nodes, selector=each)).selected
        for each in (others, pod.nodes.selector)
    )
    return bool((without & ~selected).any())
