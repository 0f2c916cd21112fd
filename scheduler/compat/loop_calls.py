"""Released members of the scheduling loop's classes that are now rows of a table, belong to a part, or are derived."""

import operator
from collections.abc import Callable, Iterator
from typing import Any, cast

from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.controller.messages import eviction_messages, gang_messages
from scheduler.controller.messages.eviction_messages import EvictionFacts
from scheduler.controller.writer import kubernetes_events, report_channels
from scheduler.core.gang.effects import Eviction
from scheduler.programs.service.loop import reporters

EVICTIONS = {reason: reason.rule.why for reason in Eviction}
ALONE = Eviction.NODE_REMOVED.rule.pod_condition
DRIVERLESS = Eviction.DEVICE_FAILED.rule.pod_condition
DEVICELESS = Eviction.CLAIM_REPLACED.rule.pod_condition
UNBOUND = Eviction.NOT_BOUND.rule.pod_condition
REST = Eviction.STALE_SUBGROUP.rule.pod_condition
MISSED = Eviction.WEBHOOK_MISSED.rule.pod_condition


def _method(path: str, **renamed: str) -> Callable[..., Any]:
    """Return a method that forwards to the dotted attribute `path` of its object, and accepts former parameter names."""

    def call(self: Any, *given: Any, **named: Any) -> Any:
        return operator.attrgetter(path)(self)(*given, **{renamed.get(name, name): named[name] for name in named})

    return call


def _field(part: str, name: str) -> property:
    return property(
        operator.attrgetter(f"{part}.{name}"), lambda self, value: setattr(getattr(self, part), name, value)
    )


def _publish(owner: Any, gang: Any, channel: report_channels.Channel, text: str) -> None:
    getattr(owner, "reports", owner).publish(gang, channel, text)


def _of_text(channel: report_channels.Channel) -> Callable[..., None]:
    return lambda self, gang, text: _publish(self, gang, channel, text)


def _of_problem(channel: report_channels.Channel) -> Callable[..., None]:
    return lambda self, gang, problem: _publish(self, gang, channel, problem)


say_bound = _method("reports.report_bound")
say_conflict = _method("reports.report_conflict")
say_expected = _method("reports.report_expected")
say_growth = _method("reports.report_growth")
say_hidden = _method("reports.report_hidden")
say_incomplete = _method("reports.report_incomplete")
say_missing_volumes = _method("reports.report_missing_volumes")
say_no_time = _method("reports.report_no_time")
say_occupied = _method("reports.report_occupied")
say_offered = _method("reports.say_offered", found="offer")
say_problem = _method("reports.report_problem")
say_reserved = _method("reports.report_reserved")
say_unasked = _method("reports.report_unasked")
say_unexpected = _method("reports.report_unexpected")
say_unpublished = _method("reports.report_unpublished")
say_unread = _method("reports.report_unread")
record_again = _method("reports.record_again")
record_reserved = _method("reports.record_reserved")
mark_unschedulable = _method("pod_reports.mark_unschedulable")
mark_gated = _method("pod_reports.mark_gated")
keep_gated = _method("pod_reports.keep_gated")
ask_again = _method("pod_reports.ask_again")
adopted = _method("reports.report_adopted")
say_unranked = _method("pod_reports.report_unranked")
say_without_level = _method("pod_reports.report_without_level")
shrink = _method("evictions.shrink")
beside = _method("reporter.beside")
keeps_for_kueue = _method("reporter.keeps_for_kueue")
update_idle = _method("reporter.update_idle")
say_why = _method("reporter.report_why")
recount = _method("interpreter.recount")
say_ending, say_short = _of_text(report_channels.ENDING), _of_text(report_channels.INCOMPLETE)
say_not_started, say_followed = _of_text(report_channels.NOT_STARTED), _of_text(report_channels.FOLLOWED)
say_not_bound_yet, say_not_released = _of_problem(report_channels.NOT_BOUND), _of_problem(report_channels.NOT_UNGATED)
retold, lacking = _field("reports", "retold"), _field("reports", "lacking")
declined, told_of_workloads = _field("declines", "gangs"), _field("registry", "_subscribers")
answers, idle = _field("reporter", "answers"), _field("reporter", "idle")
overdue = property(
    lambda self: vars(self).get("overdue", lambda _: ""), lambda self, describe: vars(self).update(overdue=describe)
)


def listen(planner: Any, check: Any) -> None:
    planner.check = check
    planner.start()


def go_on_evicting(executor: Any, workload: Any = None, *, found: Any = None) -> None:
    workload = workload or found
    if workload.identity.key not in executor.staying:
        executor.evictions.resume(workload)


def say_held(owner: Any, gang: Any, why: str) -> None:
    _publish(owner, gang, report_channels.HELD, gang_messages.incomplete(gang, why))


def say_unbound(owner: Any, gang: Any, problem: str, follows: str = "") -> None:
    _publish(owner, gang, report_channels.STILL_NOT_BOUND, f"{problem}; {follows}" if follows else problem)


def _reporter(executor: Any) -> reporters.Reporter:
    return reporters.Reporter(cast(Any, None), executor, executor.reports, 0.0)


def released(executor: Any, gang: Any) -> None:
    _reporter(executor).report_ungated(gang)


def say_failed(executor: Any, gang: Any, problem: str) -> None:
    _reporter(executor).report_failed(gang, problem)


def evicted(gang: Any, reason: Eviction, lost_gpu_s: int = 0, spared: str = "") -> str:
    return eviction_messages.of_gang(EvictionFacts(gang, reason, (), "", lost_gpu_s))


def evict(
    executor: Any, gang: Any, reason: Eviction, lost_gpu_s: int = 0, spared: str = "", may_stay: Any = lambda: False
) -> None:
    def is_spared() -> bool:
        if stays := bool(may_stay()):
            executor.staying.add(gang.key)
        return stays

    victims = retry_limits.deleted(gang, reason, plan_members.evicted_with(executor.cache, gang.workload))
    executor.evictions.evict_gang(EvictionFacts(gang, reason, victims, "", lost_gpu_s), is_spared)


def give_up(executor: Any, gang: Any, members: Any, problem: str, alone: bool = False) -> None:
    if alone:
        executor.evictions.evict_pods(gang, members, Eviction.NOT_BOUND, problem)
    else:
        executor.evictions.evict_gang(EvictionFacts(gang, Eviction.NOT_BOUND, members, problem))


def replace(executor: Any, gang: Any, lost: Any) -> None:
    executor.evictions.evict_pods(gang, lost, Eviction.NODE_REMOVED)


def replace_driverless(executor: Any, gang: Any, stuck: Any) -> None:
    executor.evictions.evict_pods(gang, stuck, Eviction.DEVICE_FAILED)


def replace_deviceless(executor: Any, gang: Any, lost: Any, problem: str) -> None:
    text = f"{problem}; {gang_messages.given_up(gang, lost)}"
    executor.reports.record(gang, kubernetes_events.Reason.PODS_REPLACED, text)
    executor.evictions._evict_alone(gang.key, lost, Eviction.CLAIM_REPLACED)


def evict_subgroup(executor: Any, gang: Any, subgroup: str, rest: Any) -> None:
    executor.evictions.evict_pods(gang, rest, Eviction.STALE_SUBGROUP, subgroup)


def waited_s(self: Any, key: str) -> float:
    return max(0.0, float(self.wall_clock() - self.since_s(key)))


def ended_gangs(self: Any) -> Iterator[Any]:
    yield from map(self.ended_gang, self._ended)


def index_workload(self: Any, change: Any) -> None:
    """Do what `WorkloadPriorities.take` did. The cache has that index now."""
    self.cache.queued_workloads.change(change)


def turn_s(self: Any, key: str, now: float, equal: object = None) -> float:
    """Return a gang's queue time, or infinity for a new gang. The decision machine applies the deadlines itself."""
    return float(self.places.since_s(key))
