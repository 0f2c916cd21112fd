"""A pod's node constraints as values: node selector, node affinity and tolerations.

The rules are those of kube-scheduler 1.37 (``component-helpers/scheduling/corev1``). A node must match the selector and
one affinity term, and have no untolerated NoSchedule or NoExecute taint.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from scheduler.core.model import causes

type Taint = tuple[str, str, str]
"""Key, value and effect of a taint that keeps pods off."""


def format_taint(taint: Taint) -> str:
    """Format a taint as kubectl does."""
    key, value, effect = taint
    return f"{key}={value}:{effect}" if value else f"{key}:{effect}"


AVOIDED_TAINTS_LABEL = "muster.dev/avoided"
"""An internal node label with a comma-separated list of the taints that pods should avoid if possible.

It has the ``PreferNoSchedule`` taints, and the ``NoExecute`` taints that some pod tolerates. In older decision logs its
value is ``true``.
"""


def format_avoided_taints(taints: Iterable[Taint]) -> str:
    """Format taints as the value of the internal node label that lists the taints which pods should avoid if possible.

    >>> format_avoided_taints([("team", "ml", "PreferNoSchedule"), ("old", "", "PreferNoSchedule")])
    'team=ml:PreferNoSchedule,old:PreferNoSchedule'
    """
    return ",".join(map(format_taint, taints))


def should_avoid_taints(avoided_taints: str, tolerations: Collection[Toleration]) -> bool:
    """Return whether a pod with `tolerations` should avoid a node that has the comma-separated `avoided_taints`.

    It should if a PreferNoSchedule taint is not tolerated, or a NoExecute taint is tolerated only for a limited time.
    """
    if avoided_taints == "true":
        return True
    for text in avoided_taints.split(","):
        name, _, effect = text.rpartition(":")
        key, _, its_value = name.partition("=")
        covering = [toleration for toleration in tolerations if toleration.tolerates((key, its_value, effect))]
        if effect == "NoExecute":
            if any(toleration.timed for toleration in covering):
                return True
        elif not covering:
            return True
    return False


SPREAD_OVER = "it has to be spread over "
"""The prefix of `Requirement.passing` for nodes that a topology spread constraint excludes."""

NODE_NAME_FIELD = "metadata.name"
"""The node field that ``matchFields`` can select."""


def format_device_exclusion(node: str, gpus: Iterable[str]) -> str:
    """Format the ``node/device,...`` entry that excludes a pod from only the named GPUs or NICs of a node."""
    return f"{node}/{','.join(sorted(gpus))}"


def excluded_devices_by_node(closed: Iterable[str]) -> dict[str, frozenset[str]]:
    """Return the names of the GPUs and NICs that entries of `format_device_exclusion` exclude. Other entries are ignored."""
    excluded: dict[str, frozenset[str]] = {}
    for node, _, names in (entry.rpartition("/") for entry in closed if "/" in entry):
        excluded[node] = frozenset(names.split(",")).union(excluded.get(node, ()))
    return excluded


@dataclass(frozen=True, slots=True, order=True)
class Requirement:
    """A node selector requirement on one label, or on the node's name if `field` is true.

    Attributes
    ----------
    operator : str
        ``In``, ``NotIn``, ``Exists``, ``DoesNotExist``, ``Gt`` or ``Lt``. Any other matches no node.
    values : tuple of str
        Sorted.
    passing : str
        For a transient requirement, such as one that depends on other pods, the explanation that messages quote. "" for
        the pod's own requirements.
    kept_by : tuple of tuple of str
        For each excluded value, the gangs whose eviction would lift the exclusion. Empty if other pods cause it.
    volume : bool
        Whether it comes from the node affinity of one of the pod's volumes.
    source : Source
        The rule that a transient requirement comes from. Code branches on this, not on `passing`.
    """

    key: str
    operator: str = "In"
    values: tuple[str, ...] = ()
    field: bool = False
    passing: str = ""
    kept_by: tuple[tuple[str, ...], ...] = ()
    volume: bool = False
    source: causes.Source = causes.Source.NONE

    def matches_value(self, value: str | None) -> bool:
        """Return whether a node's label value satisfies the requirement. None stands for a missing label."""
        match self.operator:
            case "In":
                return value is not None and value in self.values
            case "NotIn":
                return value is None or value not in self.values
            case "Exists":
                return value is not None
            case "DoesNotExist":
                return value is None
            case "Gt" | "Lt":
                return _matches_integer_comparison(self.operator, value, self.values)
        return False

    def __str__(self) -> str:
        return f"{self._format_condition()} (the nodes of its volume)" if self.volume else self._format_condition()

    def _format_condition(self) -> str:
        if self.field:
            return f"{'the name' if self.operator == 'In' else 'a name other than'} {' or '.join(self.values)}"
        match self.operator:
            case "In" if len(self.values) == 1:
                return f"{self.key}={self.values[0]}"
            case "Exists":
                return f"the label {self.key}"
            case "DoesNotExist":
                return f"no {self.key}"
            case "Gt" | "Lt":
                return f"{self.key} {'>' if self.operator == 'Gt' else '<'} {', '.join(self.values)}"
        return f"{self.key} {'in' if self.operator == 'In' else 'not in'} ({', '.join(self.values)})"


def build_allowed_nodes_requirement(nodes: Iterable[str], why: str, source: causes.Source) -> Requirement:
    """Build a transient requirement that allows only the named nodes, with `why` as its explanation."""
    return Requirement(NODE_NAME_FIELD, "In", tuple(nodes), field=True, passing=why, source=source)


def build_excluded_nodes_requirement(nodes: Iterable[str], why: str, source: causes.Source) -> Requirement:
    """Build a transient requirement that excludes the named nodes, with `why` as its explanation."""
    return Requirement(NODE_NAME_FIELD, "NotIn", tuple(nodes), field=True, passing=why, source=source)


@dataclass(frozen=True, slots=True, order=True)
class Toleration:
    """A Kubernetes toleration. An empty `effect`, or an empty `key` with ``Exists``, matches all.

    ``Gt`` and ``Lt`` compare the taint's value with `value` as integers. `timed` means that ``tolerationSeconds`` is
    set.
    """

    key: str = ""
    operator: str = "Equal"
    value: str = ""
    effect: str = ""
    timed: bool = False

    def tolerates(self, taint: Taint) -> bool:
        key, value, effect = taint
        if (self.effect and self.effect != effect) or (self.key and self.key != key):
            return False
        if self.operator == "Exists":
            return True
        if self.operator in ("Gt", "Lt"):
            return bool(self.key) and _matches_integer_comparison(self.operator, value, (self.value,))
        return self.operator == "Equal" and bool(self.key) and self.value == value

    def is_at_least_as_broad_as(self, other: Toleration) -> bool:
        """Return whether this toleration matches every taint that `other` matches."""
        wider = self.operator == "Exists" or (self.operator, self.value) == (other.operator, other.value)
        return wider and self.key in ("", other.key) and self.effect in ("", other.effect)


def intersect_tolerations(toleration_lists: Sequence[Collection[Toleration]]) -> tuple[Toleration, ...]:
    """Intersect several lists of tolerations: return, sorted, the tolerations that every list has or subsumes.

    >>> wide, narrow = Toleration("xid", "Exists"), Toleration("xid", value="79")
    >>> intersect_tolerations([[wide], [narrow]]) == (narrow,), intersect_tolerations([[wide], []])
    (True, ())
    """
    every = sorted({toleration for own in toleration_lists for toleration in own})
    return tuple(
        each
        for each in every
        if all(any(other.is_at_least_as_broad_as(each) for other in own) for own in toleration_lists)
    )


LIFECYCLE_TAINT_PREFIX = "node.kubernetes.io/"
"""The prefix of the taints that Kubernetes puts on unhealthy or cordoned nodes."""

CORDON = f"{LIFECYCLE_TAINT_PREFIX}unschedulable"
"""The key of a cordoned node's taint."""

TOLERATE_ALL_TAINTS = (Toleration(operator="Exists"),)
"""Tolerates every taint."""


@dataclass(frozen=True, slots=True, order=True)
class NodeConstraints:
    """The constraints on which nodes a pod may use. The default allows every untainted node.

    Attributes
    ----------
    selector : tuple of Requirement
        All of these must match.
    terms : tuple of tuple of Requirement
        Required node affinity. If there are terms, one must match entirely. An empty term matches no node.
    closed : tuple of str
        The sorted names of excluded nodes and domains, and of excluded GPUs and NICs; see `format_device_exclusion`.
    preferred : tuple of (int, tuple of Requirement)
        Preferred node affinity, as sorted (weight, term) pairs.
    """

    selector: tuple[Requirement, ...] = ()
    terms: tuple[tuple[Requirement, ...], ...] = ()
    tolerations: tuple[Toleration, ...] = ()
    closed: tuple[str, ...] = ()
    preferred: tuple[tuple[int, tuple[Requirement, ...]], ...] = ()

    @property
    def label_keys(self) -> frozenset[str]:
        """The node label keys that the selector and the affinity terms refer to."""
        terms = (*self.terms, *(term for _, term in self.preferred))
        every = (*self.selector, *(requirement for term in terms for requirement in term))
        return frozenset(requirement.key for requirement in every if not requirement.field)

    @property
    def permanent_constraints(self) -> NodeConstraints:
        """Only the permanent constraints, ignoring taints, excluded domains and requirements that come from other pods."""
        return NodeConstraints(self.user_declared_constraints.selector, self.terms, TOLERATE_ALL_TAINTS)

    @property
    def user_declared_constraints(self) -> NodeConstraints:
        """Only the user's own node selector and required affinity, and the node affinity of the pod's volumes."""
        return NodeConstraints(tuple(each for each in self.selector if not each.passing), self.terms)

    @property
    def pinned_node_names(self) -> frozenset[str]:
        """The names or hostnames to which the user has pinned the pod. Empty if it may also run on other nodes."""
        pins = [next(filter(_pins_pod_to_named_nodes, (*self.selector, *term)), None) for term in self.terms or ((),)]
        return frozenset(name for pin in pins if pin for name in pin.values) if all(pins) else frozenset()

    def without_requirements_from(self, source: causes.Source) -> NodeConstraints:
        """Return a copy without the selector requirements that come from `source`."""
        return replace(self, selector=tuple(each for each in self.selector if each.source is not source))

    def tolerates(self, taints: Iterable[Taint]) -> bool:
        """Return whether every one of `taints` is tolerated."""
        return all(any(toleration.tolerates(taint) for toleration in self.tolerations) for taint in taints)

    def explicitly_tolerated_taint_keys(self) -> set[str]:
        """Return the keys of the taints that a pod tolerates explicitly.

        A wildcard toleration counts for the cordon taint only if the pod is pinned to named nodes. Other pods would
        return to a node that is being drained.
        """
        keys = {toleration.key for toleration in self.tolerations}
        terms = self.terms or ((),)
        is_aimed = "" in keys and all(any(map(_pins_pod_to_named_nodes, (*self.selector, *term))) for term in terms)
        return keys | {CORDON} if is_aimed else keys

    def tolerates_unschedulable_node(self, taints: Collection[Taint]) -> bool:
        """Return whether a pod may use an unschedulable node: it has `taints`, and the pod tolerates them all.

        Taints that start with `LIFECYCLE_TAINT_PREFIX` must be tolerated by their key. See
        `explicitly_tolerated_taint_keys` for wildcard tolerations.
        """
        named = self.explicitly_tolerated_taint_keys()
        ours = all(key in named for key, _, _ in taints if key.startswith(LIFECYCLE_TAINT_PREFIX))
        return bool(taints) and ours and self.tolerates(taints)

    def without_selector_keys(self, keys: Collection[str]) -> NodeConstraints:
        """Return a copy without the selector requirements on the label `keys`."""
        kept = tuple(requirement for requirement in self.selector if requirement.key not in keys)
        return self if len(kept) == len(self.selector) else replace(self, selector=kept)

    def __str__(self) -> str:
        selector = [requirement for requirement in self.selector if not requirement.passing]
        if len(self.terms) == 1 and self.terms[0]:
            return ", ".join(_format_requirements([*selector, *self.terms[0]]))
        either = " or ".join(" and ".join(_format_requirements(term)) or "nothing" for term in self.terms)
        return ", ".join(filter(None, (*_format_requirements(selector), either)))


def _pins_pod_to_named_nodes(rule: Requirement) -> bool:
    """Return whether this is a requirement of the user's own that allows only nodes with certain names or hostnames."""
    return (
        rule.key in (NODE_NAME_FIELD, "kubernetes.io/hostname")
        and rule.operator == "In"
        and not (rule.passing or rule.volume)
    )


def _format_requirements(requirements: Sequence[Requirement]) -> Iterator[str]:
    """Yield a phrase for each requirement, merging ``Exists`` into another requirement on the same label.

    >>> there, other = Requirement("zone", "Exists"), Requirement("zone", "NotIn", ("a", "b"))
    >>> list(_format_requirements([there, other])), list(_format_requirements([there, Requirement("zone", "In", ("c",))]))
    (['zone other than a or b'], ['zone=c'])
    """
    own = [each for each in requirements if not (each.field or each.volume)]
    present = {each.key for each in own if each.operator == "Exists"}
    valued = {each.key for each in own if each.values}
    for each in dict.fromkeys(requirements):
        if each in own and each.operator == "NotIn" and each.key in present:
            yield f"{each.key} other than {' or '.join(each.values)}"
        elif not (each in own and each.operator == "Exists" and each.key in valued):
            yield str(each)


def shared_constraints(constraints: Sequence[NodeConstraints]) -> NodeConstraints:
    """Return the required node constraints and tolerations that all of `constraints` have in common."""
    first, *rest = constraints
    selector = tuple(
        requirement for requirement in first.selector if all(requirement in other.selector for other in rest)
    )
    terms = first.terms if all(first.terms == other.terms for other in rest) else ()
    tolerations = tuple(
        toleration for toleration in first.tolerations if all(toleration in other.tolerations for other in rest)
    )
    closed = tuple(domain for domain in first.closed if all(domain in other.closed for other in rest))
    return NodeConstraints(selector, terms, tolerations, closed)


EVERYWHERE = NodeConstraints(tolerations=TOLERATE_ALL_TAINTS)
"""Constraints that allow every node, whatever its taints."""


def _matches_integer_comparison(operator: str, value: str | None, values: tuple[str, ...]) -> bool:
    """Evaluate ``Gt`` or ``Lt`` on integers. A missing or non-integer value never matches."""
    try:
        [other] = values
        difference = int(value or "") - int(other)
    except ValueError:
        return False
    return difference > 0 if operator == "Gt" else difference < 0
