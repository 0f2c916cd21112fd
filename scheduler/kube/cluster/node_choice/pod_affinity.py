"""Affinity between pods, as node labels that a waiting pod may or may not find.

kube-scheduler compares a pod with all others, and asks the others' anti-affinity too. LeaderWorkerSet and JobSet build their
exclusive placement of such terms. Pods that are pinned count as if they ran on their node.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from scheduler.kube.cluster import mirror, world
from scheduler.kube.gangs import marks
from scheduler.kube.objects import pod_spreading, pods
from scheduler.model import gangs, levels, node_admission, requests

Requirement = node_admission.Requirement

DRAWN = "its podAffinity"
"""Begins the reason of a requirement to run beside other pods."""

EXCLUSIVE = {
    marks.LWS_GROUP_KEY: (marks.LWS_EXCLUSIVE, marks.LWS, "group"),
    marks.LWS_SUBGROUP: (marks.LWS_SUBGROUP_EXCLUSIVE, marks.LWS, "subgroup"),
    marks.JOBSET_JOB_KEY: (marks.JOBSET_EXCLUSIVE, marks.JOBSET, "Job"),
}
"""By the label that a controller selects for exclusive placement: the annotation that asks for it, its kind, and the unit.

The label's value is a hash, and users have written only the annotation.
"""


def requirements(pod: pods.Pod, known: world.World) -> tuple[Requirement, ...]:
    """Return what the affinity between a pod and the pods of other gangs leaves of the nodes, sorted."""
    return tuple(sorted({*_own(pod, known), *_of_others(pod, known)}))


def as_wished(nodes: node_admission.Admission, pod: pods.Pod, known: world.World) -> node_admission.Admission:
    """Return the nodes of a pod with a wish for each of its preferred terms that selects placed pods of other gangs."""
    if not pod.wishes:
        return nodes
    preferred = list(nodes.preferred)
    for weight, term in pod.wishes:
        if term not in known.wished:  # else each pod of a large gang would look at all pods of the cluster
            known.wished[term] = [key for key, other in known.store["pods"].items() if selected(term, other, known)]
        if there := _values(term.topology, _placed(known.wished[term], pod, known), known):
            wish = _requirement(term.topology, "NotIn" if term.apart else "In", tuple(there), "")
            preferred.append((weight, (wish,)))
    return replace(nodes, preferred=tuple(sorted(preferred)))


def beside(pod: pods.Pod, other: pods.Pod, known: world.World) -> bool:
    """Return whether a pod may run beside another one: kube-scheduler wants all of its terms to select the same pod."""
    terms = [term for term in pod.affinity if not term.apart]
    return bool(terms) and all(selected(term, other, known) for term in terms)


def is_drawn(pod: pods.Pod, known: world.World) -> bool:
    """Return whether pods of other gangs run beside which a pod may run."""
    return any(beside(pod, other, known) for other in _placed(known.store["pods"], pod, known))


def undrawn(gang: gangs.Gang) -> gangs.Gang:
    """Return a gang as it would be if none of the pods ran beside which its own have to run."""

    def free(pod: requests.PodRequest) -> requests.PodRequest:
        selector = tuple(each for each in pod.nodes.selector if not each.passing.startswith(DRAWN))
        alternatives = tuple(map(free, pod.alternatives))
        return replace(pod, nodes=replace(pod.nodes, selector=selector), alternatives=alternatives)

    return replace(gang, roles=tuple(replace(role, request=free(role.request)) for role in gang.roles))


def _own(pod: pods.Pod, known: world.World) -> Iterator[Requirement]:
    """Yield what the pod's own terms ask."""
    others = list(_placed(known.store["pods"], pod, known)) if pod.affinity else []
    for term in (term for term in pod.affinity if term.apart):
        there = _values(term.topology, (other for other in others if selected(term, other, known)), known)
        if there:
            rule, unit = _exclusive(term, pod)
            why = f"the {rule} keeps it from the pods of any other {unit}"
            yield _apart(term.topology, there, why if rule else f"its podAntiAffinity to pods with {_labels(term)}")
    near = [term for term in pod.affinity if not term.apart]
    if near:
        yield from _near(pod, near, others, known)


def _near(
    pod: pods.Pod, terms: Sequence[pod_spreading.AffinityTerm], others: Iterable[pods.Pod], known: world.World
) -> Iterator[Requirement]:
    """Yield where the pods are beside which a pod has to run; nothing where it, or another one of its gang, is the first.

    A pod that does not exist yet may be the first too: its controller gives it labels that its template does not have.
    """
    gang = known.gangs.gang_of((pod.namespace, pod.name))
    members = known.gangs.members(gang.key) if gang is not None else []
    running = [other for other in (*others, *(member for member in members if member.node)) if not other.finished]
    meant = [other for other in running if beside(pod, other, known)]
    there = [_values(term.topology, meant, known) for term in terms]
    first = not pod.uid or any(not other.gone and beside(pod, other, known) for other in (pod, *members))
    if first and not any(there):
        return
    wanted = " and ".join(dict.fromkeys(map(_labels, terms)))
    absent = "" if meant else f", of which none runs in {' and in '.join(dict.fromkeys(map(_namespaces, terms)))}"
    for term, values in zip(terms, there, strict=True):
        rule, unit = _exclusive(term, pod)
        whom = f"the pods of its {unit} by the {rule}" if rule and len(terms) == 1 else f"pods with {wanted}"
        yield _requirement(term.topology, "In", tuple(values), f"{DRAWN} to {whom}{absent}")


def _exclusive(term: pod_spreading.AffinityTerm, pod: pods.Pod | None) -> tuple[str, str]:
    """Name the exclusive placement that a term of a pod stands for, and what gets a domain; "" for other terms."""
    keys = {each.key for each in term.pods.labels}
    for key, (annotation, kind, unit) in EXCLUSIVE.items():
        if keys == {key} and pod is not None and annotation in pod.annotations:
            return f"{annotation.rpartition('/')[2]} of a {kind}", unit
    return "", ""


def _labels(term: pod_spreading.AffinityTerm) -> str:
    return ", ".join(map(str, term.pods.labels)) or "any label"


def _namespaces(term: pod_spreading.AffinityTerm) -> str:
    """Say where a term looks for pods: those with its labels may well run elsewhere."""
    among, named = term.pods.among, [f"namespace {name}" for name in term.pods.namespaces]
    if among is None:
        return " or ".join(named)
    return " or ".join([*named, f"a namespace with {', '.join(map(str, among))}"]) if among else "any namespace"


def _of_others(pod: pods.Pod, known: world.World) -> Iterator[Requirement]:
    """Yield what the anti-affinity of pods that are there already asks."""
    apart: dict[tuple[str, str], set[mirror.Key]] = {}
    for term, keys in known.repelling.items():
        if selected(term, pod, known):
            rule, _ = _exclusive(term, known.pod(min(keys)) if keys else None)
            apart.setdefault((term.topology, rule), set()).update(keys)
    for (topology, rule), keys in apart.items():
        there = _values(topology, _placed(keys, pod, known), known)
        if there:
            yield _apart(
                topology, there, f"the {rule} that runs there" if rule else "the podAntiAffinity of pods that run there"
            )


def _placed(keys: Iterable[mirror.Key], pod: pods.Pod, known: world.World) -> Iterator[pods.Pod]:
    """Yield those of some pods that have a node and are of another gang than `pod`, or were of its own and still end.

    Pods that leave for the gang of `pod` are left out: kube-scheduler binds it when they are gone.
    """
    gang = known.gangs.gang_of((pod.namespace, pod.name))
    for key in keys:
        other = known.pod(key)
        if other is None or other.finished or not known.node_of(other):
            continue
        if gang is not None and known.leaving.get(other.uid) == gang:
            continue
        if other.deleting or known.gangs.gang_of(key) != gang:
            yield other


def selected(term: pod_spreading.AffinityTerm, pod: pods.Pod, known: world.World) -> bool:
    """Return whether a term is about a pod."""
    labels: Mapping[str, str] = known.store["namespaces"].get(("", pod.namespace)) or {}
    return term.pods.selects(pod.namespace, pod.labels, labels)


def _values(topology: str, beside: Iterable[pods.Pod], known: world.World) -> dict[str, tuple[str, ...]]:
    """Return the values of a node label where some pods are, sorted, with the gangs that would have to leave.

    For the label of a single node they are the names of the nodes. A value has no gangs where a pod is that is of none.
    """
    there: dict[str, set[str]] = {}
    for pod in beside:
        name = known.node_of(pod)
        node = None if topology == levels.HOSTNAME else known.live.node(name)
        value = name if topology == levels.HOSTNAME else dict(node.labels).get(topology) if node is not None else None
        if value is not None:
            there.setdefault(value, set()).add(known.holders.get(pod.uid, ""))
    return {value: () if "" in gangs else tuple(sorted(gangs)) for value, gangs in sorted(there.items())}


def _apart(topology: str, there: Mapping[str, tuple[str, ...]], why: str) -> Requirement:
    """Return the requirement to keep off what others have, and who they are as far as they can leave."""
    requirement = _requirement(topology, "NotIn", tuple(there), why)
    return replace(requirement, kept_by=tuple(there.values())) if any(there.values()) else requirement


def _requirement(topology: str, operator: str, values: tuple[str, ...], why: str) -> Requirement:
    if topology == levels.HOSTNAME:
        return Requirement(node_admission.NAME, operator, values, field=True, passing=why)
    return Requirement(topology, operator, values, passing=why)
