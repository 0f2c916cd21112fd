"""Rules between pods that narrow the nodes of a gang, where its refusal shows only what follows from them."""

from collections.abc import Iterator
from dataclasses import replace

from scheduler.cluster import world
from scheduler.model import levels, names, node_admission, reasons
from scheduler.node_rules import inter_pod_affinity
from scheduler.objects import pods
from scheduler.placement.feasibility import refusals
from scheduler.snapshot import admissions, topologies
from scheduler.workloads import observed_gangs, outlines


def text(
    fleet: topologies.Topology,
    workload: observed_gangs.ObservedGang,
    refusal: reasons.Rejection,
    known: world.World | None = None,
) -> str:
    """Name the rules of a gang that its refusal comes from; "" for none."""
    ruled = (member.pod for member in workload.members if member.pod.nodes.selector or member.pod.caps)
    runs = any(member.pod.node for member in workload.members)
    rules = "".join(sorted({f"; {words}" for pod in ruled for words in _rules(fleet, pod, refusal, runs)}))
    advice = _one_by_one(workload, refusal)
    if advice and known is not None and _tied_by_ending_pods(workload.members[0].pod, known):
        advice = "; the pods that it has to run beside are ending, and it may go elsewhere when they are gone"
    if known is not None and "its podAntiAffinity" in refusal.detail + rules:
        advice += _of_rollout(workload, known)
    level = workload.gang.constraint.required if workload.gang and runs and not refusal.permanent else ""
    if level and not refusal.level and refusal.reason in refusals.SCARCE and fleet.tree.level_index(level):
        advice += f"; its running pods keep it in their {level}: other room helps only if they are made anew"
    return rules + advice


def _of_rollout(workload: observed_gangs.ObservedGang, known: world.World) -> str:
    """Say that a pod ends which keeps a waiting one off, or else why none may ever end; Muster reads no Deployments."""
    members = [member.pod for member in workload.members]
    terms = {term for pod in members if not pod.place for term in pod.affinity if term.apart}
    others = [other for term in terms for other in known.indexed.selected(term.pods) if other.node and not other.gone]
    if any(other.deleting for other in others):
        return "; a pod that this rule selects is still ending, and counts until it is gone"
    waiting = [pod for pod in members if not pod.place][:1]
    if any(outlines.updated_deployment((pod, other)) for pod in waiting for other in others):
        return "; its Deployment is being updated, and ends an old pod first only if its maxUnavailable is above 0"
    return ""


def _tied_by_ending_pods(pod: pods.Pod, known: world.World) -> bool:
    """Return whether all placed pods beside which a pod has to run are being deleted."""
    others = inter_pod_affinity.drawn_to(pod, known)
    return bool(others) and all(other.deleting for other in others)


def _one_by_one(workload: observed_gangs.ObservedGang, refusal: reasons.Rejection) -> str:
    """Say how lone pods that have to run beside their like get room together; "" where the refusal has another cause."""
    if workload.identity.kind != "Pod" or "its podAffinity" not in refusal.detail:
        return ""
    alone = (member.pod for member in workload.members)
    if not any(not t.apart and t.pods.selects(pod.namespace, pod.labels, {}) for pod in alone for t in pod.affinity):
        return ""
    return (
        "; pods that are no gang are placed one by one, and the first keeps no room for the others: "
        "delete those that run, so that successors with the same podAffinity go where this pod can run too, "
        f"or make them all anew with the annotations {names.GANG_NAME} and {names.GANG_SIZE}"
    )


def _rules(fleet: topologies.Topology, pod: pods.Pod, refusal: reasons.Rejection, runs: bool) -> Iterator[str]:
    """Yield the rules of a pod; where its gang `runs`, the domains of the other pods count as closed."""
    spreads = (*pod.spread, *(term for _, term in pod.spreads_of_others))
    beside = (term for term in pod.affinity if not term.apart)
    for rule, terms in (("topology spread", spreads), ("podAffinity", beside)):
        for label in (term.topology for term in terms if term.topology != levels.HOSTNAME):
            if label in refusal.detail and _is_missing(fleet, pod, label):
                yield f"its {rule} takes only nodes with the label {label}, its topologyKey"
    if refusal.reason is reasons.Reason.SPREAD or (refusal.reason is reasons.Reason.CLOSED and runs):
        apart = {term.topology for term in pod.affinity if term.apart}
        for label, most in pod.caps:
            if label in apart and most == 1:
                yield f"its podAntiAffinity allows one of its pods for each {label}"


def _is_missing(fleet: topologies.Topology, pod: pods.Pod, label: str) -> bool:
    """Return whether a node lacks a label that a pod would select but for that."""
    others = tuple(each for each in pod.nodes.selector if each != node_admission.Requirement(label, "Exists"))
    without, selected = (
        admissions.admitted(fleet, replace(pod.nodes, selector=each)).selected for each in (others, pod.nodes.selector)
    )
    return bool((without & ~selected).any())
