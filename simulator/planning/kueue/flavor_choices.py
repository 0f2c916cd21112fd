"""Assigns flavors to a workload: the first that fits, or else the best one that would fit after preemptions."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum

from scheduler.core.model import node_constraints
from simulator.planning.kueue import objects, quota_trees


class Fit(IntEnum):
    """Whether a flavor has quota for a resource, or would after preemptions. The members go from worst to best."""

    NO = 0
    NOBODY_TO_EVICT = 1
    EVICT_OWN = 2
    EVICT_OTHERS = 3
    YES = 4


type Grade = tuple[Fit, float]
"""How a flavor would do, and from how far above quota is borrowed."""

type Evicting = Callable[[objects.Workload, quota_trees.Node, objects.Pair, int], tuple[Fit, int]]
"""Says what evictions would bring: a `Fit`, and from how far above quota is borrowed then."""


@dataclass(slots=True)
class Choice:
    """The flavor of one resource; `tried` is the number of the last flavor that was looked at, -1 after all of them."""

    flavor: str
    fit: Fit
    borrows: int = 0
    tried: int = -1


def said(resource: str, amount: int) -> str:
    """Write an amount of a resource as Kueue's messages do.

    Examples
    --------
    >>> said("cpu", 4000), said("cpu", 100), said("memory", 16 << 30), said("nvidia.com/gpu", 8)
    ('4', '100m', '16Gi', '8')
    """
    if resource == "cpu":
        return f"{amount}m" if amount % 1000 else str(amount // 1000)
    if resource in ("memory", "ephemeral-storage") or resource.startswith("hugepages-"):
        power = next((power for power in range(6, 0, -1) if amount and not amount % (1 << 10 * power)), 0)
        return f"{amount >> 10 * power}{('', 'Ki', 'Mi', 'Gi', 'Ti', 'Pi', 'Ei')[power]}"
    return str(amount)


type Choices = dict[str, Choice]
"""Choice by resource."""


@dataclass(slots=True)
class Assignment:
    """The flavors, pod counts and quota usage with which a workload would be admitted.

    Attributes
    ----------
    pod_sets : list of Choices
        In the order of the workload's pod sets; shorter where one gets nothing.
    borrows : int
        0 for quota of its own ClusterQueue, else the height of the Cohort that lends it.
    reasons : list of str
        Why it does not fit, in Kueue's words.
    """

    counts: tuple[int, ...]
    pod_sets: list[Choices] = field(default_factory=list)
    usage: dict[objects.Pair, int] = field(default_factory=dict)
    borrows: int = 0
    failed: bool = False
    reasons: list[str] = field(default_factory=list)

    @property
    def fit(self) -> Fit:
        """Return the worst fit of all resources; everything between no and yes is a matter of evictions."""
        if self.failed:
            return Fit.NO
        return min((choice.fit for choices in self.pod_sets for choice in choices.values()), default=Fit.YES)

    @property
    def contested(self) -> frozenset[objects.Pair]:
        """Return the (flavor, resource) pairs that require preemption."""
        every = ((choice, resource) for choices in self.pod_sets for resource, choice in choices.items())
        return frozenset((choice.flavor, resource) for choice, resource in every if Fit.NO < choice.fit < Fit.YES)

    @property
    def unfinished(self) -> bool:
        """Return whether there are flavors left to try."""
        return any(choice.tried != -1 for choices in self.pod_sets for choice in choices.values())

    def contest(self, reason: str) -> None:
        """Make it a matter of evictions although there is quota."""
        for choice in (choice for choices in self.pod_sets for choice in choices.values()):
            choice.fit = Fit.NOBODY_TO_EVICT
        self.reasons.append(reason)

    def flavors(self) -> tuple[Mapping[str, str], ...]:
        """Return the flavor by resource, for each pod set."""
        return tuple({resource: choice.flavor for resource, choice in choices.items()} for choices in self.pod_sets)


@dataclass(slots=True, eq=False)
class Assigner:
    """Chooses the flavors of one workload.

    Parameters
    ----------
    evicts_while_borrowing : bool
        Whether evictions are looked for although the workload exceeds the quota of its ClusterQueue.
    last : Assignment or None
        What came out the last time, if flavors were left.
    ignores_undeclared : bool
        Whether resources that the ClusterQueue does not name need no quota.
    given : mapping, optional
        Flavor by resource, where the workload continues one that has them.
    """

    workload: objects.Workload
    queue: quota_trees.Node
    flavors: Mapping[str, objects.Flavor]
    evicting: Evicting
    evicts_while_borrowing: bool
    last: Assignment | None = None
    ignores_undeclared: bool = False
    given: Sequence[Mapping[str, str]] = ()

    def assign(self, counts: Sequence[int] = ()) -> Assignment:
        """Return the flavors for so many pods of each pod set; all of them without `counts`."""
        pod_sets = self.workload.pod_sets
        made = Assignment(tuple(counts) or tuple(each.count for each in pod_sets))
        groups: dict[str, list[int]] = {}
        for number, each in enumerate(pod_sets):
            groups.setdefault(each.group or str(number), []).append(number)
        needs = [self._needs(number, made.counts[number]) for number in range(len(pod_sets))]
        for members in groups.values():
            together: dict[str, int] = {}
            for number in members:
                for resource, amount in needs[number].items():
                    together[resource] = together.get(resource, 0) + amount
            choices = self._choices(members, together, made)
            for number in members:
                own = {resource: choices[resource] for resource in needs[number] if resource in choices}
                made.pod_sets.append(own)
                with_topology = {choice.flavor for choice in own.values() if self._has_topology(choice.flavor)}
                if len(with_topology) > 1:
                    made.reasons.append(f"more than one TAS flavor assigned: {', '.join(sorted(with_topology))}")
                    made.failed = True
                for resource, choice in own.items():
                    pair = (choice.flavor, resource)
                    made.usage[pair] = made.usage.get(pair, 0) + needs[number][resource]
                    made.borrows = max(made.borrows, choice.borrows)
            if made.failed:
                break
        return made

    def _has_topology(self, flavor: str) -> bool:
        return flavor in self.flavors and bool(self.flavors[flavor].topology)

    def _needs(self, number: int, count: int) -> dict[str, int]:
        """Return what a pod set asks for, the number of its pods too where the ClusterQueue counts pods."""
        needs = {resource: amount * count for resource, amount in self.workload.pod_sets[number].requests}
        return needs | ({"pods": count} if self.queue.spec.group_of("pods") else {})

    def _choices(self, members: Sequence[int], needs: Mapping[str, int], made: Assignment) -> Choices:
        """Return the choice for each resource that some pod sets ask for together."""
        choices: Choices = {}
        for resource, amount in needs.items():
            group = self.queue.spec.group_of(resource)
            if resource in choices or (group is None and (not amount or self.ignores_undeclared)):
                continue
            if group is None:
                made.reasons.append(f"resource {resource} unavailable in ClusterQueue")
                made.failed = True
                return {}
            wanted = {name: value for name, value in needs.items() if name in group.resources}
            best, reasons = self._best(members, group, wanted, (resource, made.usage))
            if not best:
                made.reasons += reasons
                made.failed = True
                return {}
            choices |= best
            if any(choice.fit < Fit.YES for choice in best.values()):
                made.reasons += reasons
        return choices

    def _best(
        self,
        members: Sequence[int],
        group: objects.ResourceGroup,
        wanted: Mapping[str, int],
        asked: tuple[str, objects.Amounts],
    ) -> tuple[Choices, list[str]]:
        """Return the choices of the best flavor of a group, with the reasons why others were no good."""
        resource, assumed = asked
        best: Choices = {}
        best_grade: Grade = (Fit.NO, math.inf)
        reasons: list[str] = []
        tried = -1
        for tried in range(self._first(members[0], resource), len(group.flavors)):
            flavor = group.flavors[tried]
            why = self._unsuitable(flavor, members, group) or self._unlike_before(flavor, members, wanted)
            if why:
                reasons.append(why)
                continue
            choices, grade = self._graded(flavor, wanted, assumed, reasons)
            if not self._tries_next(grade):
                best, best_grade = choices, grade
                break
            if is_better(grade, best_grade, self.queue.spec.fungibility):
                best, best_grade = choices, grade
        for choice in best.values():
            choice.tried = -1 if tried == len(group.flavors) - 1 else tried
        return best, reasons

    def _first(self, number: int, resource: str) -> int:
        """Return the first flavor to try: after those that were tried the last time."""
        if self.last is None or number >= len(self.last.pod_sets) or resource not in self.last.pod_sets[number]:
            return 0
        return self.last.pod_sets[number][resource].tried + 1

    def _graded(
        self, flavor: str, wanted: Mapping[str, int], assumed: objects.Amounts, reasons: list[str]
    ) -> tuple[Choices, Grade]:
        """Return how a flavor would do for all resources of its group."""
        choices: Choices = {}
        worst: Grade = (Fit.YES, 0)
        for resource, amount in wanted.items():
            pair = (flavor, resource)
            fit, borrows = self._fit(pair, assumed.get(pair, 0), amount, reasons)
            if is_better(worst, (fit, borrows), self.queue.spec.fungibility):
                worst = (fit, borrows)
            if worst[0] is Fit.NO:
                break
            choices[resource] = Choice(flavor, fit, borrows)
        return choices, worst

    def _fit(self, pair: objects.Pair, assumed: int, more: int, reasons: list[str]) -> tuple[Fit, int]:
        """Return whether there is quota for an amount and that of earlier pod sets, now or after evictions."""
        flavor, resource = pair
        most, amount = self.queue.most(pair), assumed + more
        if amount > most:
            reasons.append(
                f"insufficient quota for {resource} in flavor {flavor}, previously considered podsets requests"
                f" ({said(resource, assumed)}) + current podset request ({said(resource, more)})"
                f" > maximum capacity ({said(resource, most)})"
            )
            return Fit.NO, 0
        borrows, more_above = self.queue.borrows_from(pair, amount)
        available = max(0, self.queue.available(pair))
        if amount <= available:
            return Fit.YES, borrows
        lacking = said(resource, amount - available)
        reasons.append(f"insufficient unused quota for {resource} in flavor {flavor}, {lacking} more needed")
        if self.queue.quota(pair).nominal >= amount or more_above or self.evicts_while_borrowing:
            return self.evicting(self.workload, self.queue, pair, amount)
        return Fit.NO, borrows

    def _tries_next(self, grade: Grade) -> bool:
        """Return whether the flavors after one are looked at too."""
        fit, borrows = grade
        rules = self.queue.spec.fungibility
        if fit <= Fit.NOBODY_TO_EVICT:
            return True
        return (fit < Fit.YES and rules.next_before_preempting) or (borrows > 0 and rules.next_before_borrowing)

    def _unsuitable(self, name: str, members: Sequence[int], group: objects.ResourceGroup) -> str:
        """Return why the nodes of a flavor are not for the pods, "" if they are."""
        flavor = self.flavors.get(name)
        if flavor is None:
            return f"flavor {name} not found"
        labels = dict(flavor.labels)
        for number in members:
            pods = self.workload.pod_sets[number]
            if why := self._wrong_topology(flavor, pods, group):
                return why
            nodes = pods.role.request.nodes
            tolerations = (*nodes.tolerations, *flavor.tolerations)
            for taint in flavor.taints:
                if not any(toleration.tolerates(taint) for toleration in tolerations):
                    return f"untolerated taint {node_constraints.format_taint(taint)} in flavor {name}"
            if not _matches(nodes, labels):
                return f"flavor {name} doesn't match node affinity"
        return ""

    def _unlike_before(self, flavor: str, members: Sequence[int], wanted: Mapping[str, int]) -> str:
        """Return why a flavor is not for pods that join others of their job."""
        for number in members if self.given else ():
            for own in (self.given[number].get(resource, flavor) for resource in wanted):
                if own != flavor:
                    return f"could not assign {flavor} flavor since the original workload is assigned: {own}"
        return ""

    def _wrong_topology(self, flavor: objects.Flavor, pods: objects.PodSet, group: objects.ResourceGroup) -> str:
        """Return why a flavor with or without a topology is not for some pods."""
        if pods.levels is None:
            used = {name for each in self.queue.spec.groups for name in each.flavors}
            if not flavor.topology or all(name in self.flavors and self.flavors[name].topology for name in used):
                return ""
            return f'Flavor "{flavor.name}" supports only TopologyAwareScheduling'
        if not flavor.topology:
            asks = any(resource in group.resources for resource, _ in pods.requests)
            return f'Flavor "{flavor.name}" does not support TopologyAwareScheduling' if asks else ""
        if flavor.levels is not None and not set(pods.levels) <= set(flavor.levels):
            return f'Flavor "{flavor.name}" does not contain the requested level'
        return ""


def _matches(nodes: node_constraints.NodeConstraints, labels: Mapping[str, str]) -> bool:
    """Return whether labels are those that pods ask for; labels that a flavor does not have are no matter of its own."""
    if not all(each.matches_value(labels[each.key]) for each in nodes.selector if each.key in labels):
        return False
    terms = [[each for each in term if not each.field and each.key in labels] for term in nodes.terms]
    return (
        not all(terms) or not terms or any(all(each.matches_value(labels[each.key]) for each in term) for term in terms)
    )


def is_better(grade: Grade, other: Grade, rules: objects.Fungibility) -> bool:
    """Return whether one flavor would do better than another."""
    if Fit.NO in (grade[0], other[0]):
        return grade[0] is not Fit.NO
    by_fit = (grade[0], -grade[1]) > (other[0], -other[1])
    by_borrowing = (-grade[1], grade[0]) > (-other[1], other[0])
    return by_fit if rules.borrowing_is_better else by_borrowing


def fewest(workload: objects.Workload, accepted: Callable[[Sequence[int]], bool]) -> tuple[int, ...]:
    """Return the greatest numbers of pods that are accepted, between those wanted and those that are enough; () if none are.

    Parameters
    ----------
    accepted : callable
        Takes the number of pods of each pod set.
    """
    wanted = [each.count for each in workload.pod_sets]
    spare = [each.count - each.least for each in workload.pod_sets]
    total = sum(spare)
    if not total:
        return ()

    def counts(step: int) -> tuple[int, ...]:
        return tuple(count - left * step // total for count, left in zip(wanted, spare, strict=True))

    low, high = 0, total + 1
    while low < high:
        middle = (low + high) // 2
        low, high = (low, middle) if accepted(counts(middle)) else (middle + 1, high)
    return counts(low) if low <= total else ()
