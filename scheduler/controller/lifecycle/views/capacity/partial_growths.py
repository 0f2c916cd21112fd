"""Chooses which new pods of a running gang can start when there is no capacity for all of them.

Replacements start only if the gang regains its previous size or its minimum, because fewer pods would hold devices
idle. A gang with no pods left starts like a new gang.
"""

from collections.abc import Iterator

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views import running_parts
from scheduler.core.gang import decision_machine
from scheduler.core.gang.queries import demands, exclusions
from scheduler.core.gang.queries.demands import Demand
from scheduler.core.gang.strategies import repairs
from scheduler.core.model import gangs
from scheduler.core.placement.feasibility import refusals
from scheduler.inputs.workloads import observed_gangs, operators, roles
from scheduler.inputs.workloads.groups import pod_group_specs

type Members = tuple[observed_gangs.Member, ...]


def find(
    machine: decision_machine.MachineView, gang: tracked_gangs.TrackedGang, seen: observed_gangs.ObservedGang
) -> observed_gangs.ObservedGang | None:
    """Return the running gang plus a subset of its new pods that fits, or None. Larger subsets are preferred.

    `seen` is the gang with all pods that could start.
    """
    if gang.plan is None or not gang.settled or seen.gang is None or gang.key not in machine.placed_gangs:
        return None
    if _is_grouped(seen) or any(role.followers for role in seen.gang.roles):
        return None  # their pods come in groups
    least = _least(gang, seen)
    for sizes in _choices(seen, frozenset(gang.ranked), least):
        *larger, smallest = (running_parts.some(seen, members) for members in sizes)
        if _fits(machine, gang, smallest):  # usually nothing fits, which takes one search to find out
            return next((part for part in larger if _fits(machine, gang, part)), smallest)
    return None


def contested(
    machine: decision_machine.MachineView,
    gang: tracked_gangs.TrackedGang,
    seen: observed_gangs.ObservedGang,
    now: float,
    modest: bool = False,
) -> observed_gangs.ObservedGang | None:
    """Return the running gang plus the subset of its new pods that would fit after preemption.

    Return None if there is no such subset, or if terminating pods will free enough. A `modest` gang preempts only up to
    its minimum.
    """
    if not machine.config.preempt or gang.plan is None or not gang.settled or seen.gang is None:
        return None
    had = frozenset(gang.ranked)
    if gang.key not in machine.placed_gangs or had.isdisjoint(member.pod.uid for member in seen.members):
        return None
    least = _least(gang, seen)
    most = seen.gang.min_pods_to_start if modest else len(seen.members)
    choices = [] if _is_grouped(seen) else list(_choices(seen, had, least))

    def growth(part: observed_gangs.ObservedGang) -> Demand:
        assert part.gang is not None
        return demands.build_for_running_gang(
            machine, part.gang, gang.stays(tuple(member.pod.uid for member in part.members))
        )

    def clears(part: observed_gangs.ObservedGang) -> bool:
        return len(part.members) <= most and repairs.propose_preemption(machine, growth(part)) is not None

    for sizes in choices or [[seen.members]]:
        *larger, smallest = (running_parts.some(seen, members) if choices else seen for members in sizes)
        if not repairs.fits_after_pods_terminate(machine, growth(smallest)) and clears(smallest):
            return next((part for part in larger if clears(part)), smallest)
    return None


def _least(gang: tracked_gangs.TrackedGang, seen: observed_gangs.ObservedGang) -> int:
    """Return the size that a gang must reach with its new pods: its minimum if it is elastic, else its previous size.

    The pods record that size. The gang's allocation does not, because it shrinks when devices are lost or freed.
    """
    assert seen.gang is not None
    ranked = set(gang.ranked)
    sizes = (pod_group_specs.planned_size(member.pod) for member in seen.members if member.pod.uid in ranked)
    return seen.gang.min_member or min(seen.gang.size, max([len(gang.ranked), *sizes]))


def _is_grouped(seen: observed_gangs.ObservedGang) -> bool:
    """Return whether a gang's new pods can only join all at once.

    That is so if they have preassigned domains, or if a non-elastic owner splits them into fixed-size groups.
    """
    assert seen.gang is not None
    rigid = operators.of(seen.identity).starts_roles_whole and not seen.gang.min_member
    return any(role.places or (rigid and _has_segments(role)) for role in seen.gang.roles)


def _has_segments(role: gangs.Role) -> bool:
    """Return whether a role is split into fixed-size groups of pods (segments) that are each placed together.

    One group of the whole role without a topology level does not count: it only makes a PodGroup start all or nothing.
    """
    return role.segment not in (None, gangs.Segment(role.count, roles.ANYWHERE))


def _whole_roles(gang: gangs.Gang) -> dict[str, int]:
    """Return by name the sizes of the roles that start whole or not at all."""
    return {role.name: role.count for role in gang.roles if role.segment and not _has_segments(role)}


def _fits(
    machine: decision_machine.MachineView, gang: tracked_gangs.TrackedGang, part: observed_gangs.ObservedGang
) -> bool:
    """Return whether `part` fits the free capacity and the tenant's quota while its running pods stay in place."""
    asked = part.gang
    assert asked is not None
    if exclusions.find_quota_rejection_for_growth(machine, asked) is not None:
        return False
    stays = gang.stays(tuple(member.pod.uid for member in part.members))
    return repairs.do_new_pods_fit(machine, demands.build_for_running_gang(machine, asked, stays))


def _choices(seen: observed_gangs.ObservedGang, had: frozenset[str], least: int) -> Iterator[list[Members]]:
    """Yield, for each role, candidate member sets: the pods that have devices plus decreasing numbers of its new pods.

    A nested PodGroup with no running pod counts as one role and starts with its own minimum. So does a subgroup without
    which its group has started. Segments join whole, and only after the running segments have all their pods.
    """
    assert seen.gang is not None
    steps = {role.name: role.segment.size for role in seen.gang.roles if role.segment and _has_segments(role)}
    ranks = seen.gang.pods_at_ranks(member.rank for member in seen.members)
    segments = {rank: (role.name, index // steps.get(role.name, 1)) for rank, role, index in ranks}
    begun = {segments[member.rank] for member in seen.members if member.pod.uid in had}
    stay = [member for member in seen.members if segments[member.rank] in begun]
    running = {member.role for member in stay} | {member.pod.group for member in stay} - {""}
    units: dict[str, list[observed_gangs.Member]] = {}
    optional = {} if operators.of(seen.identity).starts_roles_whole else _whole_roles(seen.gang)
    optional = {name: count for name, count in optional.items() if name not in running}
    for member in seen.members if stay else ():
        if segments[member.rank] not in begun:
            lost = operators.of(seen.identity).has_nested_groups and member.pod.group not in running
            first = roles.origin(member.role) if roles.origin(member.role) in optional else member.role
            units.setdefault((lost and member.pod.group) or first, []).append(member)
    for several in units.values():
        together = operators.of(seen.identity).starts_roles_whole and running.isdisjoint(
            (several[0].role, several[0].pod.group)
        )
        fewest = max(_needed(seen, several) if together else optional.get(several[0].role, 1), least - len(stay))
        surplus = seen.surplus if several[0].role == seen.gang.roles[-1].name else 0
        if counts := _counts_to_try(several, fewest, steps, surplus):
            yield [tuple(sorted([*stay, *several[:count]], key=lambda member: member.rank)) for count in counts]
    if len(stay) >= least and any(member.pod.uid not in had for member in stay):
        yield [tuple(stay)]
    if not stay and seen.gang.min_member and least <= len(had) < len(seen.members):
        yield [seen.members[: len(had)]]  # the quota may allow only as many replacements as there were pods


def _counts_to_try(
    several: list[observed_gangs.Member], fewest: int, segment_sizes: dict[str, int], surplus: int
) -> list[int]:
    """Return how many of the new pods `several` to try: all, then half as many each time, down to `fewest`.

    Every count fills whole segments, whose sizes are given by role. The result is empty if there are too few pods.
    No count that needs `surplus` pods can fit.
    """
    role = several[0].role
    step = segment_sizes.get(role, 1)
    if any(segment_sizes.get(member.role, 1) > 1 and member.role != role for member in several):
        step = len(several)
    fewest += -fewest % step  # round up to whole segments
    if fewest > len(several):
        return []
    whole = (len(several) + surplus) // step
    halves = ((whole >> shift) * step for shift in range(whole.bit_length()))
    return [*(count for count in halves if fewest < count <= len(several)), fewest]


def _needed(seen: observed_gangs.ObservedGang, several: list[observed_gangs.Member]) -> int:
    """Return how many of `several`, the pods of one role or PodGroup, must start together."""
    if seen.gang is None or not operators.of(seen.identity).has_nested_groups:
        return len(several)
    names = {member.role for member in several}
    counts = zip(seen.gang.roles, refusals.minimum_pod_counts_by_role(seen.gang), strict=True)
    whole = _whole_roles(seen.gang)
    return max(1, sum(whole.get(role.name, count) for role, count in counts if role.name in names))
