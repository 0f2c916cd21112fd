"""The steps of the life cycle without a loop or a server: values in, actions out."""

import ast
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from scheduler.controller import lifecycle
from scheduler.controller.lifecycle import context, gang_phases, gang_registry, holds, patience, reconcile
from scheduler.controller.lifecycle.actions import Decide, Do, GiveUp, Task, WakeAt
from scheduler.controller.lifecycle.phases import bindings, gang_ends, incomplete_gangs, starting_gangs
from scheduler.controller.lifecycle.reports import Report, Topic
from scheduler.controller.lifecycle.views import gang_views
from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.core.gang import events
from scheduler.inputs.cluster import caches, fleet
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans
from scheduler.inputs.workloads.holds import Verdict
from tests.support import small_core

IDENTITY = observed_gangs.Identity("ml", "gang-train", "Annotated")
ASKED = replace(small_core.gang(IDENTITY.key, 2), movable=True)
LIMITS = patience.Patience(bind_s=300.0, incomplete_s=30.0, respawn_s=120.0)


@pytest.fixture
def ctx():
    cache, machine = caches.ClusterCache(None), small_core.core()
    writes = SimpleNamespace(unbegun={}, late=set(), abandoned=set())
    compiled = fleet.Compiled(machine.scoring, {}, {}, (), (), {})
    signs = scheduler_signs.SchedulerSigns(lambda: 0.0, LIMITS.bind_s)
    registry = gang_registry.GangRegistry(lambda _: None)
    return context.Context(
        cache, gang_views.GangView(cache), writes, registry, machine, compiled, lambda: 1.8e9, signs, LIMITS, 1.8e9
    )


def observed(count=2, **of_pods):
    members = tuple(
        observed_gangs.Member(rank, "w", rank, pods.Pod("ml", f"w-{rank}", f"u{rank}", "1", {}, {}, **of_pods))
        for rank in range(count)
    )
    return observed_gangs.ObservedGang(IDENTITY, pods.Owner(), ASKED, members, missing=2 - count)


def tracked(ctx, workload):
    return ctx.registry.track(workload)[0]


def test_a_new_gang_is_submitted_and_the_step_leaves_the_machine_alone(ctx):
    gang = tracked(ctx, observed())
    advice, decide = starting_gangs.step_new(ctx, gang, 5.0)
    assert advice == Report(gang, Topic.UNREAD_ANNOTATIONS)
    assert isinstance(decide.event, events.GangSubmitted) and decide.event.gang == ASKED
    assert not ctx.machine.is_tracking_gang(gang.key)


def test_an_incomplete_gang_is_reported_when_its_timer_runs_out(ctx):
    gang = tracked(ctx, observed(1))
    for now in (100.0, 129.0):
        assert list(incomplete_gangs.step_incomplete(ctx, gang, now)) == [
            Report(gang, Topic.FORMING),
            WakeAt(gang, 130),
        ]
    assert list(incomplete_gangs.step_incomplete(ctx, gang, 130.0)) == [Report(gang, Topic.INCOMPLETE)]


def test_the_timer_of_an_incomplete_gang_outlasts_other_degraded_phases_only(ctx):
    gang = tracked(ctx, observed(1))
    gang.enter(gang_phases.Incomplete).start_incomplete(1.0)
    gang.enter(gang_phases.Vanished)
    assert gang.enter(gang_phases.Incomplete).start_incomplete(2.0) == 1.0
    gang.enter(gang_phases.Queued)
    assert gang.enter(gang_phases.Incomplete).start_incomplete(3.0) == 3.0


def test_the_phase_follows_the_pods_and_the_machine(ctx):
    def phase(workload):
        gang.see(workload)
        return reconcile.determine_gang_phase(ctx, gang, terminating=False)

    gang = tracked(ctx, observed())
    assert phase(observed(0)) is gang_phases.Vanished
    assert phase(observed(1)) is gang_phases.Incomplete
    assert phase(replace(observed(), problem="two sizes")) is gang_phases.Invalid
    assert phase(observed()) is gang_phases.New
    ctx.machine.handle(events.GangSubmitted(ASKED), 0.0)
    assert phase(observed()) is gang_phases.Reserved


def test_refused_pods_are_reported_and_then_given_up(ctx):
    gang = tracked(ctx, observed(unbound="0/6 nodes are available"))
    planned = (plans.PlannedPod(rank, "w", f"w-{rank}", f"u{rank}", small_core.NAMES[rank]) for rank in range(2))
    gang.writes(plans.Plan(IDENTITY, tuple(planned), 1))
    gang.mark_ungated(100.0)
    assert list(bindings.watch(ctx, gang, 101.0)) == [WakeAt(gang, 100 + patience.REPORT_S)]
    assert list(bindings.watch(ctx, gang, 150.0)) == [Report(gang, Topic.REFUSED, gang.pods), WakeAt(gang, 400.0)]
    assert list(bindings.watch(ctx, gang, 400.0)) == [GiveUp(Report(gang, Topic.BIND_TIMEOUT, gang.pods, seconds=300))]


def test_a_gang_without_pods_is_cancelled_before_its_record_goes(ctx):
    gang = tracked(ctx, observed(0))
    *_, cancel, delete = gang_ends.step_vanished(ctx, gang, 1.0)
    assert (cancel, delete) == (Decide(events.GangCancelled(gang.key)), Do(Task.DELETE_RECORD, gang))
    assert not ctx.registry.gangs


def test_each_hold_sees_what_the_one_before_has_left(ctx, monkeypatch):
    def adds(word, at):
        return lambda _ctx, _gang, seen, _now: Verdict(replace(seen, waiting_for=seen.waiting_for + word), at)

    def step():
        results.append((yield from holds.apply_holds(ctx, gang, observed(), 0.0)))

    gang, results = tracked(ctx, observed()), []
    monkeypatch.setattr(holds, "HOLDS", (adds("a", 7.0), lambda *_: None, adds("b", 3.0)))
    assert list(step()) == [WakeAt(gang, 7.0), WakeAt(gang, 3.0)]
    assert results[0].waiting_for == "ab"


def test_no_step_is_called_without_being_run():
    """A generator that nobody iterates does nothing, and the type checker does not notice."""
    files = Path(lifecycle.__file__).parent.rglob("*.py")
    nodes = [(file.stem, node) for file in files for node in ast.walk(ast.parse(file.read_text()))]
    functions = [(module, node) for module, node in nodes if isinstance(node, ast.FunctionDef) and node.returns]
    steps = {(module, node.name) for module, node in functions if ast.unparse(node.returns).startswith("Step[")}
    run = {node.value for _, node in nodes if isinstance(node, ast.YieldFrom)}

    def callee(module, call):
        owner, _, name = ast.unparse(call.func).rpartition(".")
        return module if owner in ("", "self") else owner, name

    calls = [(module, node) for module, node in nodes if isinstance(node, ast.Call) and callee(module, node) in steps]
    assert calls
    run |= {argument for _, call in calls for argument in call.args}  # a step runs the steps that it is given
    for _, function in functions:
        names = {each.id for each in ast.walk(function) if each in run and isinstance(each, ast.Name)}
        assignments = (each for each in ast.walk(function) if isinstance(each, ast.Assign))
        run |= {each.value for each in assignments if ast.unparse(each.targets[0]) in names}
    assert [f"{module}:{call.lineno}" for module, call in calls if call not in run] == []


def test_nothing_of_a_gang_stays_in_the_registry(ctx):
    registry, gang = ctx.registry, tracked(ctx, observed())
    registry.set_short(gang, True)
    registry.set_group_order(gang, (0, "", "group"))
    registry.postpone(gang, 9.0)
    registry.forget(gang)
    assert [name for name in vars(registry) if getattr(registry, name)] == ["mark"]


def test_the_context_has_no_plain_table_of_gangs(ctx):
    """What ends with a gang belongs in its `TrackedGang`, and what outlives it in a class with an expiry."""
    tables = {name for name, value in vars(ctx).items() if isinstance(value, dict | set | list)}
    of_pods = {"evicted", "victims", "replaced", "reported_gates", "unbound_causes", "nodeless", "arrival_lags"}
    assert tables == of_pods | {"_answers", "health_table", "replacement_nodes"}


def test_pauses_and_subscriptions_outlive_a_gang_until_they_expire(ctx):
    gang = tracked(ctx, observed())
    ctx.conflicts.start(gang.key, 10.0)
    ctx.yielding.start(gang.key, 10.0)
    ctx.registry.subscribe(gang, ("ml", "never-created"))
    ctx.registry.forget(gang)
    assert (ctx.yielding.until(gang.key, 9.0), ctx.yielding.until(gang.key, 10.0)) == (10.0, None)
    ctx.expire(10.0)
    assert ctx.conflicts.until(gang.key, 10.0) == 10.0
    ctx.expire(10.0 + patience.BEHIND_S)
    assert not (ctx.conflicts._until or ctx.yielding._until or ctx.registry._subscribers)
