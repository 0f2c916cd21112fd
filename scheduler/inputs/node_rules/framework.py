"""The `NodeRule` interface, and helpers for the constraints that several rules add."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace

from scheduler.core.model import causes, gangs, levels, node_constraints, requests
from scheduler.core.model.node_constraints import Requirement
from scheduler.core.snapshot import trees
from scheduler.inputs.cluster import caches, fleet, subscriptions
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, observed_gangs


@dataclass(frozen=True, slots=True)
class Context:
    """The cluster state that node rules may read.

    Attributes
    ----------
    templates : Mapping of role to Pod, optional
        Set if the gang's pods do not exist yet. Its members are then generated from these templates.
    """

    cache: caches.ClusterCache
    compiled: fleet.Compiled
    objects: gang_specs.Objects = gang_specs.NOTHING
    templates: Mapping[str, pods.Pod] | None = None


class NodeRule:
    """A plugin that restricts the nodes that pods may use.

    It overrides the hooks that it needs, which run in this order.

    Attributes
    ----------
    wake_ups : Topic, optional
        The cluster changes after which a gang is evaluated again, if the rule applies to any of its pods. Changes to
        the gang's own pods, claims and owners need not be listed. For an occasional dependency, call `ClusterCache.subscribe`
        where it is read.
    """

    wake_ups: subscriptions.Topic | None = None

    def pre_enqueue(self, pod: pods.Pod, cache: caches.ClusterCache) -> None:
        """Raise `NotYet` if an existing pod must wait regardless of the node."""

    def applies_to(self, pod: pods.Pod, cache: caches.ClusterCache) -> bool:
        """Return whether this rule restricts or ranks the nodes of a pod or template, so that `amend` and `filter` must run."""
        return False

    def amend(
        self, pod: pods.Pod, nodes: node_constraints.NodeConstraints, cache: caches.ClusterCache
    ) -> node_constraints.NodeConstraints:
        """Return the pod's node constraints with this rule's ORed selector terms and preferences, which `filter` cannot
        express.
        """
        return nodes

    def filter(self, pod: pods.Pod, context: Context) -> Iterable[Requirement]:
        """Yield requirements that the pod's node must satisfy."""
        return ()

    def resources(self, pod: pods.Pod, cache: caches.ClusterCache) -> Iterable[tuple[str, int]]:
        """Yield the node resources that a pending or running pod uses beyond its requests, as name and amount."""
        return ()

    def admit(self, pod: pods.Pod, request: requests.PodRequest, context: Context) -> requests.PodRequest:
        """Adjust an existing pod's request just before it is submitted, with constraints that hold only at that moment."""
        return request

    def prepare_templates(self, templates: Mapping[str, pods.Pod]) -> Mapping[str, pods.Pod]:
        """Adjust a gang's pod templates, by role, before sample pods are generated from them to derive inter-pod constraints."""
        return templates

    def constrain(self, seen: observed_gangs.ObservedGang, context: Context) -> observed_gangs.ObservedGang:
        """Return the gang with constraints between its pods added, or with `problem` set if it cannot be planned."""
        return seen


def requiring(nodes: node_constraints.NodeConstraints, more: Iterable[Requirement]) -> node_constraints.NodeConstraints:
    """Return the node constraints with the requirements in `more` added to their selector."""
    return replace(nodes, selector=tuple(sorted({*nodes.selector, *more})))


def on_label(label: str, operator: str, values: Iterable[str], why: str, source: causes.Source) -> Requirement:
    """Build a node requirement on a topology key. For the hostname label, it matches the node's name instead."""
    by_name = label == levels.HOSTNAME
    key = node_constraints.NODE_NAME_FIELD if by_name else label
    return Requirement(key, operator, tuple(values), field=by_name, passing=why, source=source)


def map_caps(role: gangs.Role, caps_of: Callable[[requests.PodRequest], Iterable[tuple[str, int]]]) -> gangs.Role:
    """Return the role with the per-domain pod limits of its request and all alternatives replaced by `caps_of`."""
    first, *others = (replace(each, caps=tuple(caps_of(each))) for each in (role.request, *role.request.alternatives))
    return replace(role, request=replace(first, alternatives=tuple(others)))


def on_one_value(gang: gangs.Gang, roles: set[str], label: str) -> gangs.Gang:
    """Add a rule that all pods of `roles` run on nodes with the same value of `label`, which is not a topology level."""
    rule = gangs.LabelRule(label, "together", tuple(sorted(roles)))
    return replace(gang, label_rules=tuple(sorted({*gang.label_rules, rule})))


def in_one_domain(gang: gangs.Gang, roles: set[str], level: str, tree: trees.CompiledTree) -> gangs.Gang:
    """Require all pods of `roles` to share one domain of `level`, keeping any finer level that they already require."""

    def finer(constraint: gangs.TopologyConstraint) -> gangs.TopologyConstraint:
        has = tree.level_index(constraint.required) if constraint.required else -1
        asked = tree.level_index(level)
        return constraint if has is None or asked is None or has >= asked else replace(constraint, required=level)

    own = {role.name: finer(role.constraint) for role in gang.roles if role.name in roles}
    if len(roles) > 1:
        group = " and ".join(sorted(roles))
        # A role can be in only one group, and a group has the coarsest level of its roles. If that prevents forming
        # this group, constrain the whole gang instead.
        joined = {constraint.together for constraint in own.values()}
        able = joined == {group} or (joined == {""} and any(each.required == level for each in own.values()))
        own = {name: replace(constraint, together=group) for name, constraint in own.items()} if able else {}
    if len(own) in (0, len(gang.roles)):
        return replace(gang, constraint=finer(gang.constraint))
    parts = (replace(role, constraint=own.get(role.name, role.constraint)) for role in gang.roles)
    return replace(gang, roles=tuple(parts))
