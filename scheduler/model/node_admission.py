"""Which nodes take a pod: its node selector, its required node affinity and the taints that it tolerates, as values.

The rules are those of kube-scheduler 1.37 (``component-helpers/scheduling/corev1``): a node is for the pod when it has all
labels of the selector, fulfils one of the terms, and has no taint of effect NoSchedule or NoExecute that is not tolerated.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from scheduler.model import causes

Taint = tuple[str, str, str]
"""Key, value and effect of a taint that keeps pods off."""


def spelled(taint: Taint) -> str:
    """Return a taint as kubectl writes it."""
    key, value, effect = taint
    return f"{key}={value}:{effect}" if value else f"{key}:{effect}"


AVOIDED = "muster.dev/avoided"
"""Label that nodes of the fleet have where taints ask pods to go elsewhere if they can (``PreferNoSchedule``): the taints, with
commas. Taints of effect ``NoExecute`` that some pod tolerates are among them. Older decision logs have ``true`` there.
"""


def avoided(taints: Iterable[Taint]) -> str:
    """Return the value of `AVOIDED` for some taints.

    >>> avoided([("team", "ml", "PreferNoSchedule"), ("old", "", "PreferNoSchedule")])
    'team=ml:PreferNoSchedule,old:PreferNoSchedule'
    """
    return ",".join(map(spelled, taints))


def avoided_by(value: str, tolerations: Collection["Toleration"]) -> bool:
    """Return whether a node with a value of `AVOIDED` is for others rather than for pods with some tolerations."""
    if value == "true":
        return True
    for text in value.split(","):
        name, _, effect = text.rpartition(":")
        key, _, its_value = name.partition("=")
        covering = [toleration for toleration in tolerations if toleration.tolerates((key, its_value, effect))]
        if any(toleration.timed for toleration in covering) if effect == "NoExecute" else not covering:
            return True
    return False


SPREAD_OVER = "it has to be spread over "
"""Begins the `Requirement.passing` of nodes that a topology spread closes."""

NAME = "metadata.name"
"""Field of a node that a term may ask for."""


def gpus_of(node: str, gpus: Iterable[str]) -> str:
    """Return how `Admission.closed` names some GPUs, or NICs, of a node whose others are open."""
    return f"{node}/{','.join(sorted(gpus))}"


@dataclass(frozen=True, slots=True, order=True)
class Requirement:
    """What one label of a node has to be, or its name where `field` is true.

    Attributes
    ----------
    operator : str
        ``In``, ``NotIn``, ``Exists``, ``DoesNotExist``, ``Gt`` or ``Lt``; under any other no node is fit.
    values : tuple of str
        Sorted.
    passing : str
        Words for why it excludes nodes, if that may change, as other pods come and go; "" for what the pod asks of nodes
        themselves. Messages quote them; code goes by `source`.
    kept_by : tuple of tuple of str
        For each value the gangs whose pods keep others off it: without them it is open. Empty for pods of no such gang.
    volume : bool
        Whether a volume of the pod can be used on such nodes only; the pod itself does not ask for it.
    source : Source
        The rule that a `passing` one comes from.
    """

    key: str
    operator: str = "In"
    values: tuple[str, ...] = ()
    field: bool = False
    passing: str = ""
    kept_by: tuple[tuple[str, ...], ...] = ()
    volume: bool = False
    source: causes.Source = causes.Source.NONE

    def holds(self, value: str | None) -> bool:
        """Return whether a node with this value is fit, None for a node without the label."""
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
                return _compares(self.operator, value, self.values)
        return False

    def __str__(self) -> str:
        return f"{self._text()} (the nodes of its volume)" if self.volume else self._text()

    def _text(self) -> str:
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


def only(nodes: Iterable[str], why: str, source: causes.Source) -> Requirement:
    """Return the requirement of a rule that allows some nodes for now."""
    return Requirement(NAME, "In", tuple(nodes), field=True, passing=why, source=source)


def excluding(nodes: Iterable[str], why: str, source: causes.Source) -> Requirement:
    """Return the requirement of a rule that excludes some nodes for now."""
    return Requirement(NAME, "NotIn", tuple(nodes), field=True, passing=why, source=source)


@dataclass(frozen=True, slots=True, order=True)
class Toleration:
    """Taints that a pod puts up with; "" in `key` (with ``Exists``) or `effect` means any.

    Under ``Gt`` and ``Lt`` the value of the taint is a whole number above or below the one here. A `timed` one has
    ``tolerationSeconds``: the pod is evicted after them.
    """

    key: str = ""
    operator: str = "Equal"
    value: str = ""
    effect: str = ""
    timed: bool = False

    def tolerates(self, taint: Taint) -> bool:
        """Return whether it covers a taint."""
        key, value, effect = taint
        if (self.effect and self.effect != effect) or (self.key and self.key != key):
            return False
        if self.operator == "Exists":
            return True
        if self.operator in ("Gt", "Lt"):
            return bool(self.key) and _compares(self.operator, value, (self.value,))
        return self.operator == "Equal" and bool(self.key) and self.value == value

    def includes(self, other: "Toleration") -> bool:
        """Return whether it covers every taint that another one covers."""
        wider = self.operator == "Exists" or (self.operator, self.value) == (other.operator, other.value)
        return wider and self.key in ("", other.key) and self.effect in ("", other.effect)


def tolerated_by_each(several: Sequence[Collection[Toleration]]) -> tuple[Toleration, ...]:
    """Return the tolerations that hold for all of some askers, however each has written them; sorted.

    >>> wide, narrow = Toleration("xid", "Exists"), Toleration("xid", value="79")
    >>> tolerated_by_each([[wide], [narrow]]) == (narrow,), tolerated_by_each([[wide], []])
    (True, ())
    """
    every = sorted({toleration for own in several for toleration in own})
    return tuple(each for each in every if all(any(other.includes(each) for other in own) for own in several))


LIFECYCLE = "node.kubernetes.io/"
"""Taints of this prefix say that a node is not well, or cordoned."""

ANYTHING = (Toleration(operator="Exists"),)
"""Tolerates every taint."""


@dataclass(frozen=True, slots=True, order=True)
class Admission:
    """What a pod says about its node; without anything it may go to every node that has no taint.

    Attributes
    ----------
    selector : tuple of Requirement
        All have to hold.
    terms : tuple of tuple of Requirement
        One has to hold whole, unless there are none; an empty one holds nowhere.
    tolerations : tuple of Toleration
    closed : tuple of str
        Domains of the fleet (nodes, racks, ...) by name, sorted, where it may not be, whatever their labels say; GPUs and
        NICs that it may not have by `gpus_of`.
    preferred : tuple of (int, tuple of Requirement)
        Weights of terms, sorted: a node is the better, the more weight the terms have that it fulfils whole.
    """

    selector: tuple[Requirement, ...] = ()
    terms: tuple[tuple[Requirement, ...], ...] = ()
    tolerations: tuple[Toleration, ...] = ()
    closed: tuple[str, ...] = ()
    preferred: tuple[tuple[int, tuple[Requirement, ...]], ...] = ()

    @property
    def keys(self) -> frozenset[str]:
        """Return the labels that it reads."""
        terms = (*self.terms, *(term for _, term in self.preferred))
        every = (*self.selector, *(requirement for term in terms for requirement in term))
        return frozenset(requirement.key for requirement in every if not requirement.field)

    @property
    def lasting(self) -> "Admission":
        """Return it without what comes and goes: taints, closed domains and other pods."""
        return Admission(self.written.selector, self.terms, ANYTHING)

    @property
    def written(self) -> "Admission":
        """Return the selector and the required affinity as the pod's author wrote them, with its volumes' nodes."""
        return Admission(tuple(each for each in self.selector if not each.passing), self.terms)

    def without_source(self, source: causes.Source) -> "Admission":
        """Return it without the requirements of its selector that come from a source."""
        return replace(self, selector=tuple(each for each in self.selector if each.source is not source))

    def tolerates(self, taints: Iterable[Taint]) -> bool:
        """Return whether all of some taints are tolerated."""
        return all(any(toleration.tolerates(taint) for toleration in self.tolerations) for taint in taints)

    def enters(self, taints: Collection[Taint]) -> bool:
        """Return whether a pod may go to a node that some taints close to others: it names each that is not for users to set.

        A toleration of everything does not do: such pods would come back to the node from which they are drained.
        """
        named = {toleration.key for toleration in self.tolerations}
        ours = all(key in named for key, _, _ in taints if key.startswith(LIFECYCLE))
        return bool(taints) and ours and self.tolerates(taints)

    def without(self, keys: Collection[str]) -> "Admission":
        """Return it without what the selector asks of some labels."""
        kept = tuple(requirement for requirement in self.selector if requirement.key not in keys)
        return self if len(kept) == len(self.selector) else replace(self, selector=kept)

    def __str__(self) -> str:
        selector = [requirement for requirement in self.selector if not requirement.passing]
        if len(self.terms) == 1 and self.terms[0]:
            return ", ".join(_in_words([*selector, *self.terms[0]]))
        either = " or ".join(" and ".join(_in_words(term)) or "nothing" for term in self.terms)
        return ", ".join(filter(None, (*_in_words(selector), either)))


def _in_words(several: Sequence[Requirement]) -> Iterator[str]:
    """Say requirements that all hold; that a label has to exist is said with what else is asked of it.

    >>> there, other = Requirement("zone", "Exists"), Requirement("zone", "NotIn", ("a", "b"))
    >>> list(_in_words([there, other])), list(_in_words([there, Requirement("zone", "In", ("c",))]))
    (['zone other than a or b'], ['zone=c'])
    """
    own = [each for each in several if not (each.field or each.volume)]
    present = {each.key for each in own if each.operator == "Exists"}
    valued = {each.key for each in own if each.values}
    for each in dict.fromkeys(several):
        if each in own and each.operator == "NotIn" and each.key in present:
            yield f"{each.key} other than {' or '.join(each.values)}"
        elif not (each in own and each.operator == "Exists" and each.key in valued):
            yield str(each)


def common(several: Sequence[Admission]) -> Admission:
    """Return what several pods say alike."""
    first, *rest = several
    selector = tuple(
        requirement for requirement in first.selector if all(requirement in other.selector for other in rest)
    )
    terms = first.terms if all(first.terms == other.terms for other in rest) else ()
    tolerations = tuple(
        toleration for toleration in first.tolerations if all(toleration in other.tolerations for other in rest)
    )
    closed = tuple(domain for domain in first.closed if all(domain in other.closed for other in rest))
    return Admission(selector, terms, tolerations, closed)


EVERYWHERE = Admission(tolerations=ANYTHING)
"""Every node will do, with whatever taints."""


def _compares(operator: str, value: str | None, values: tuple[str, ...]) -> bool:
    """Compare whole numbers; what is none is never fit."""
    try:
        [other] = values
        difference = int(value or "") - int(other)
    except ValueError:
        return False
    return difference > 0 if operator == "Gt" else difference < 0
