"""The interface of a node rule, and the constraints that several rules add."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace

from scheduler.cluster import fleet, subscriptions, world
from scheduler.model import causes, gangs, levels, node_admission, requests
from scheduler.model.node_admission import Requirement
from scheduler.objects import pods
from scheduler.snapshot import trees
from scheduler.workloads import observed_gangs, outlines


@dataclass(frozen=True, slots=True)
class Context:
    """What a rule may read.

    Attributes
    ----------
    templates : Mapping of role to Pod, optional
        Set for a gang whose pods do not exist yet; its members are then made of these.
    """

    known: world.World
    compiled: fleet.Compiled
    objects: outlines.Objects = outlines.NOTHING
    templates: Mapping[str, pods.Pod] | None = None


class NodeRule:
    """One reason for which pods can't have some nodes. A rule overrides the hooks that it needs; they run in this order.

    Attributes
    ----------
    wake_ups : Topic, optional
        The changes that may alter its answer for a gang with a pod that it `applies_to`. Changes of the gang's own pods, claims
        and owners need none. A rule that depends on others only at times calls `World.subscribe` where it reads them.
    """

    wake_ups: subscriptions.Topic | None = None

    def pre_enqueue(self, pod: pods.Pod, known: world.World) -> None:
        """Raise NotYet while a pod that exists can't be planned for any node."""

    def applies_to(self, pod: pods.Pod, known: world.World) -> bool:
        """Return whether `amend` and `filter` are called for a pod or template that needs a node."""
        return False

    def amend(self, pod: pods.Pod, nodes: node_admission.Admission, known: world.World) -> node_admission.Admission:
        """Return the nodes that earlier rules left a pod, with what no requirement can say: alternatives and preferences."""
        return nodes

    def filter(self, pod: pods.Pod, context: Context) -> Iterable[Requirement]:
        """Yield what the node of a pod has to fulfil."""
        return ()

    def resources(self, pod: pods.Pod, known: world.World) -> Iterable[tuple[str, int]]:
        """Yield what a pod takes of its node beside its requests, whether it waits or runs."""
        return ()

    def admit(self, pod: pods.Pod, request: requests.PodRequest, context: Context) -> requests.PodRequest:
        """Return the request with which a pod that exists is submitted, for what only holds at that moment."""
        return request

    def constrain(self, seen: observed_gangs.ObservedGang, context: Context) -> observed_gangs.ObservedGang:
        """Return a gang with constraints between its pods, or with its problem."""
        return seen


def requiring(nodes: node_admission.Admission, more: Iterable[Requirement]) -> node_admission.Admission:
    """Return those of some nodes that fulfil further requirements."""
    return replace(nodes, selector=tuple(sorted({*nodes.selector, *more})))


def on_label(label: str, operator: str, values: Iterable[str], why: str, source: causes.Source) -> Requirement:
    """Return a requirement on a topology key; the pods' terms mean a node's name by the hostname label."""
    by_name = label == levels.HOSTNAME
    key = node_admission.NAME if by_name else label
    return Requirement(key, operator, tuple(values), field=by_name, passing=why, source=source)


def map_caps(role: gangs.Role, caps_of: Callable[[requests.PodRequest], Iterable[tuple[str, int]]]) -> gangs.Role:
    """Return a role with other limits of pods per domain, in each alternative of its request too."""
    first, *others = (replace(each, caps=tuple(caps_of(each))) for each in (role.request, *role.request.alternatives))
    return replace(role, request=replace(first, alternatives=tuple(others)))


def on_one_value(gang: gangs.Gang, roles: set[str], label: str) -> gangs.Gang:
    """Return a gang of which some roles share one value of a node label that is no level."""
    rule = gangs.LabelRule(label, "together", tuple(sorted(roles)))
    return replace(gang, label_rules=tuple(sorted({*gang.label_rules, rule})))


def in_one_domain(gang: gangs.Gang, roles: set[str], level: str, tree: trees.CompiledTree) -> gangs.Gang:
    """Return a gang of which some roles share one domain of a level, or of a finer one that they ask for themselves."""

    def finer(constraint: gangs.TopologyConstraint) -> gangs.TopologyConstraint:
        has = tree.level_index(constraint.required) if constraint.required else -1
        asked = tree.level_index(level)
        return constraint if has is None or asked is None or has >= asked else replace(constraint, required=level)

    own = {role.name: finer(role.constraint) for role in gang.roles if role.name in roles}
    if len(roles) > 1:
        group = " and ".join(sorted(roles))
        # A role is in one group at most, and a group has the coarsest level of its roles. Else all roles share the domain.
        joined = {constraint.together for constraint in own.values()}
        able = joined == {group} or (joined == {""} and any(each.required == level for each in own.values()))
        own = {name: replace(constraint, together=group) for name, constraint in own.items()} if able else {}
    if len(own) in (0, len(gang.roles)):
        return replace(gang, constraint=finer(gang.constraint))
    parts = (replace(role, constraint=own.get(role.name, role.constraint)) for role in gang.roles)
    return replace(gang, roles=tuple(parts))
