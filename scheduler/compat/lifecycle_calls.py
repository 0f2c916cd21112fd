"""Adapters for the released life cycle classes and functions. Each runs the current step on a `Decisions` object."""

import contextlib
import inspect
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from scheduler.controller.lifecycle import adoptions, cooldowns, node_shortages, transitions, unschedulable_nodes
from scheduler.controller.lifecycle.detectors import unstartable_pods
from scheduler.controller.lifecycle.holds import (
    gated_members,
    group_minimum,
    outranked_gangs,
    self_affinity,
    stale_gangs,
    unplaced_members,
)
from scheduler.controller.lifecycle.phases import (
    bindings,
    gang_ends,
    incomplete_gangs,
    inherited_claims,
    missing_pods,
    pending_followers,
    running_gangs,
)
from scheduler.controller.lifecycle.views import gang_views
from scheduler.controller.lifecycle.views.capacity import wanted_capacity
from scheduler.controller.lifecycle.views.eviction import last_checkpoints
from scheduler.controller.lifecycle.views.planning import occupied_devices, plan_members
from scheduler.controller.messages import gang_messages, missing_pod_messages, step_messages
from scheduler.core.model import reasons
from scheduler.core.model.causes import Cause
from scheduler.programs.service.loop import gang_updates

NOT_FOR_ROOM = frozenset({reasons.Reason.QUOTA, reasons.Reason.QUEUED})

COLLABORATORS = ("patience", "refused", "signs", "priorities", "foreign", "leads", "budgets")
"""Dependencies that the released classes took as arguments, and that are now attributes of `Decisions`."""


def _run(step: Callable[..., Any]) -> Any:
    """Turn a generator that reconciles a gang into a plain function, which carries out the actions that it yields."""
    signature = inspect.signature(step)

    def run(core: Any, *given: Any, **named: Any) -> Any:
        result = step(core, *given, **named)
        now = signature.bind(core, *given, **named).arguments.get("now", core.machine.now)
        return core.run(result, now) if inspect.isgenerator(result) else result

    return run


def _collaborators(former: Any) -> dict[str, Any]:
    """Collect the dependencies, named in `COLLABORATORS`, that were passed to a released class or to those nested in it."""
    own = {name: getattr(former, name) for name in COLLABORATORS if hasattr(former, name)}
    for name in ("missing", "running", "adoptions"):
        own = (_collaborators(getattr(former, name)) if hasattr(former, name) else {}) | own
    return own


@contextlib.contextmanager
def _lent(former: Any) -> Iterator[Any]:
    """Yield the control loop's shared state, with its dependencies temporarily replaced by those of a released class."""
    own, state = _collaborators(former), vars(former.core)
    before = {name: state[name] for name in own}
    state.update(own)
    try:
        yield former.core
    finally:
        state.update(before)


def _method(step: Callable[..., Any]) -> Any:
    run = _run(step)

    def method(self: Any, *given: Any, **named: Any) -> Any:
        with _lent(self) as core:
            return run(core, *given, **named)

    return method


def _apply(core: Any, gang: Any, workload: Any, now: float, *holds: Any) -> Any:
    """Check a gang's scheduling preconditions in order until one makes it wait, and return the updated workload."""
    for hold in holds:
        if verdict := hold(core, gang, workload, now):
            workload = verdict.workload
            core.registry.look_at(gang, verdict.recheck_at)
        if not workload.complete:
            break
    return replace(workload, waiting_for=step_messages.text(workload.held), held=None) if workload.held else workload


def _report_reserved(core: Any, gang: Any, obstacle: str, now: float) -> Any:
    return gang_ends.report_reserved(core, gang, Cause.of("Note", text=obstacle), now)


def _check_missing(core: Any, gang: Any, now: float) -> Any:
    since = gang.incomplete_since
    return None if since is None else missing_pods.reserve_for_replacements(core, gang, since, now)


def _say_end(core: Any, gang: Any, overdue: str) -> None:
    stays = any(pod.node and not (pod.gone or pod.deleting) for pod in gang.pods)
    say = core.executor.say_short if stays or overdue else core.executor.say_ending
    say(gang, missing_pod_messages.ending(core, gang) + overdue)


def _below_minimum(core: Any, gang: Any) -> str:
    return missing_pod_messages.below_minimum(core, gang) if missing_pods.is_below_minimum(core, gang) else ""


@dataclass(eq=False)
class MissingPods:
    core: Any
    patience: Any

    check = _method(_check_missing)
    check_places = _method(missing_pods.expire_unusable)
    keeps_lost = _method(missing_pods.reserve_for_group)
    has_lost_quota = _method(missing_pods.has_lost_quota)
    hold_only = _method(transitions.hold_only)
    leaves = _method(gang_ends.is_terminating)
    is_stopped = _method(gang_ends.is_stopped)
    say_below_minimum = _method(missing_pods.report_below_minimum)
    say_leaving = _method(gang_ends.step_terminating)
    say_reserved = _method(_report_reserved)
    say_end = _method(_say_end)
    below_minimum = _method(_below_minimum)
    blocked_names = _method(missing_pod_messages.blocked_names)
    failed_leaders = _method(missing_pod_messages.failed_leaders)
    former_pods = _method(missing_pod_messages.former_pods)
    held_up = _method(missing_pod_messages.held_up)
    kept_places = _method(missing_pod_messages.kept_places)
    remedy = _method(missing_pod_messages.remedy)


@dataclass(eq=False)
class Bindings:
    core: Any
    refused: Any
    signs: Any
    patience: Any

    check = _method(bindings.watch)


@dataclass(eq=False)
class Adoptions:
    core: Any
    foreign: Any
    leads: bool = True

    adopt = _method(adoptions.adopt)
    adopt_returned = _method(adoptions.adopt_returned)
    recall = _method(adoptions.withdraw_if_bound)
    is_in_conflict = _method(adoptions.is_in_conflict)


@dataclass(eq=False)
class NodeShortages:
    core: Any

    check = _method(node_shortages.update_conditions)


@dataclass(eq=False)
class GangEnds:
    core: Any
    usage: Any
    missing: Any

    end = _method(gang_ends.end)
    check_vanished = _method(gang_ends.step_vanished)
    pause = _method(gang_ends.keep_place)


@dataclass(eq=False)
class RunningGangs:
    core: Any
    missing: Any
    refused: Any
    priorities: Any

    exchange = _method(running_gangs.exchange)
    write_on = _method(running_gangs.resume_write)
    grow_beside = _method(running_gangs.grow_plannable)
    note_checkpoint = _method(running_gangs.sync_checkpoint)
    note_ending = _method(running_gangs.sync_terminating)
    note_staying = _method(running_gangs.sync_unevictable)


@dataclass(eq=False)
class IncompleteGangs:
    core: Any
    missing: Any
    priorities: Any
    running: Any
    ends: Any

    check = _method(incomplete_gangs.wait_for_rest)
    refuse = _method(incomplete_gangs.reject)
    holders = _method(incomplete_gangs.holders_of_volumes)


@dataclass(eq=False)
class FellowGangs:
    core: Any

    def awaited(self, gang: Any, workload: Any, now: float) -> Any:
        return _apply(self.core, gang, workload, now, group_minimum.hold_until_group_minimum)


@dataclass(eq=False)
class ClosedNodes:
    core: Any

    def __post_init__(self) -> None:
        self._today = unschedulable_nodes.UnschedulableNodes(self.core)

    def update(self, now: float) -> None:
        self.core.run(self._today.step(now), now)


@dataclass(eq=False)
class StaleSubgroups:
    core: Any

    def __post_init__(self) -> None:
        self._today = stale_gangs.SubgroupEvictions(self.core)

    def check(self, identity: Any, now: float) -> None:
        self.core.run(self._today.step(identity, now), now)


@dataclass(eq=False)
class InheritedClaims:
    core: Any
    usage: Any

    def __post_init__(self) -> None:
        self._today = inherited_claims.ClaimInheritance(self.core)

    def count(self, now: float) -> None:
        self.core.run(self._today.count(), now)

    def pass_on(self, now: float) -> Iterator[Any]:
        for name, gang in self._today.heirs():
            self.core.run(self._today.pass_on(name, gang), now)
            yield gang

    def say_excess(self) -> None:
        gang_updates.report_excesses(self.core, self._today)


class GangUpdates(gang_updates.GangSync):
    """Reconciles changed gangs, with an earlier release's constructor.

    The given dependencies permanently replace those in the control loop's shared state.
    """

    core: Any
    usage: Any
    adoptions: Any
    budgets: Any
    refused: Any
    signs: Any
    priorities: Any
    patience: Any

    def __init__(self, *given: Any, **named: Any) -> None:
        arguments = dict(zip(GangUpdates.__annotations__, given, strict=False)) | named
        for name, value in arguments.items():
            setattr(self, name, value)
        super().__init__(self.core)
        vars(self.core).update(_collaborators(self))


submit, withdraw = _run(transitions.submit), _run(transitions.withdraw)
write, place_again = _run(transitions.write), _run(transitions.place_again)
drop_plan, expected_s = _run(transitions.drop_plan), _run(transitions.expected_s)
budgets_against_move = _run(stale_gangs.budgets_against_restart)
untie, release = _run(self_affinity.restart_if_tied), _run(gated_members.ungate)
replace_driverless = _run(unstartable_pods.evict_after_timeout)
restore, say_followers = _run(pending_followers.reserve_again), _run(pending_followers.report)


def retry_later(core: Any, gang: Any, now: float) -> None:
    core.interpreter.perform(transitions.retry_later(gang, now), now)


def graced(core: Any, gang: Any, workload: Any, now: float) -> Any:
    return _apply(core, gang, workload, now, stale_gangs.hold_in_place_for_grace_period)


def anchored(core: Any, gang: Any, workload: Any) -> Any:
    return _apply(core, gang, workload, core.machine.now, stale_gangs.hold_in_place_if_restart_is_futile)


def beside_volumes(core: Any, gang: Any, workload: Any, now: float) -> Any:
    return _apply(core, gang, workload, now, self_affinity.confine_to_peer_volumes)


def awaited(core: Any, gang: Any, workload: Any, now: float) -> Any:
    if gang.plan is not None or not workload.complete or any(member.pod.place for member in workload.members):
        return workload
    late, preempting = unplaced_members.hold_for_late_pod, unplaced_members.hold_while_member_would_preempt
    return _apply(core, gang, workload, now, late, preempting, unplaced_members.hold_until_members_fit)


def danger(core: Any, gang: Any, asked: Any, member: Any, now: float) -> str:
    if held := outranked_gangs.hold_member(core, gang, asked, member, now):
        core.registry.look_at(gang, held.recheck_at)
    return step_messages.text(held.cause) if held else ""


def seen_pods(executor: Any, namespace: str, planned: Any) -> Iterator[Any]:
    return (((namespace, pod.name), pod) for pod in plan_members.pods_of(executor.cache, namespace, [planned]))


def seen_claims(executor: Any, namespace: str, planned: Any) -> Iterator[Any]:
    return (((namespace, each.name), each) for each in plan_members.claims_of(executor.cache, namespace, [planned]))


def leaving_with(executor: Any, workload: Any) -> Any:
    return plan_members.evicted_with(executor.cache, workload)


def say_lacks(executor: Any, gang: Any, why: str = "") -> None:
    executor.say_short(gang, gang_messages.incomplete(gang, why))


def not_bound(refused: Any) -> str:
    return f"{gang_messages.unbound_count(refused)}: {refused[0].unbound}"


def left_s(workload: Any) -> float:
    return max(0.0, cooldowns.ends_at(workload) - time.time())


def age_s(notes: Any) -> float:
    return max(0.0, time.time() - last_checkpoints.newest_s(notes))


def due_s(known: Any, new: Any) -> float:
    return occupied_devices.free_at(known, new) - time.time()


def annotations_of(known: Any, workload: Any) -> Any:
    return last_checkpoints.annotations_of(gang_views.GangView(known), workload)


def is_needed(machine: Any, holder: Any, own: Any, idle: Any) -> bool:
    return bool(wanted_capacity.needed_nodes(machine, holder, own, idle))
