"""The classes that did the work of the life cycle's steps still do it, and a tracked gang takes its former fields."""

import asyncio
import copy
import dataclasses
from unittest import mock

import pytest

from scheduler.controller.kueue import reservations
from scheduler.controller.lifecycle import gang_registry, patience, tracked_gangs
from scheduler.controller.lifecycle.phases import gang_ends, missing_pods
from scheduler.controller.lifecycle.views import gang_views
from scheduler.inputs.cluster import caches, fleet
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs
from scheduler.programs.service.loop import control_loop, decisions, executors
from tests.support import small_core, worlds

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

IDENTITY = observed_gangs.Identity("ml", "gang-train", "Annotated")
MEMBER = observed_gangs.Member(0, "worker", 0, pods.Pod("ml", "w-0", "u0", "1", {}, {}))
WORKLOAD = observed_gangs.ObservedGang(IDENTITY, pods.Owner(), small_core.gang(IDENTITY.key, 1), (MEMBER,))


def test_a_tracked_gang_takes_and_shows_its_former_fields():
    gang = tracked_gangs.TrackedGang(
        WORKLOAD, tracked_gangs.State.WAITING, said="no room", short_since=3.0, let_go_at=4.0
    )
    assert (gang.state.value, gang.status.message, gang.binding.ungated_at) == ("Waiting", "no room", 4.0)
    assert (gang.said, gang.misses_pods(9.0), gang.released_at) == ("no room", 3.0, 4.0)
    assert (gang.vanishes(5.0), gang.gone_since, gang.incomplete_since) == (5.0, 5.0, 3.0)


def test_former_methods_carry_out_the_actions_of_their_steps():
    known, machine, executor = worlds.cache(), small_core.core(), mock.Mock(unbegun={})
    registry, compiled = gang_registry.GangRegistry(lambda _: None), fleet.Compiled(machine.scoring, {}, {}, (), (), {})
    core = decisions.Decisions(known, gang_views.GangView(known), executor, registry, machine, compiled)
    core.submit(WORKLOAD, 1.0)
    assert IDENTITY.key in machine.held
    gang, _ = registry.track(WORKLOAD)
    missing = missing_pods.MissingPods(core, patience.Patience(1.0, 1.0, 1.0))
    missing.say_reserved(gang, "a pod is late", now=2.0)
    assert registry.next_due() == 1.0 + patience.REPORT_S
    gang_ends.GangEnds(core, None, missing).end(gang, 3.0)
    assert not machine.knows(IDENTITY.key) and not registry.gangs
    executor.finished.assert_called_once_with(gang)


@pytest.mark.parametrize("state", tracked_gangs.State)
def test_an_assigned_state_shows_until_the_next_transition(state):
    gang = tracked_gangs.TrackedGang(WORKLOAD)
    gang.state = state
    gang.placement = "somewhere"
    assert gang.state is copy.deepcopy(gang).state is state
    gang.reopen()
    assert gang.state is tracked_gangs.State.NEW


def test_changes_to_former_tables_reach_the_gang():
    executor = executors.Executor(*(mock.Mock() for _ in range(5)))
    loop = control_loop.ControlLoop(worlds.cache(), None, mock.Mock(), None, executor)
    registry = gang_registry.GangRegistry(lambda _: None, loop.tracked, set(), {"ml/other"})
    gang, _ = registry.track(WORKLOAD)
    registry.hidden.add(gang.key)
    executor.staying.update([gang.key])
    executor.late_since[gang.key] = 0.0
    assert (gang.hidden, gang.spared, gang.late_since) == (True, True, 0.0)
    assert (registry.hidden, executor.late_since) == ({gang.key, "ml/other"}, {gang.key: 0.0})
    registry.hidden -= {gang.key}
    executor.staying.clear()
    executor.late_since = {}
    assert (gang.hidden, gang.spared, gang.late_since) == (False, False, None)


async def test_an_assigned_function_describes_overdue_pods():
    executor = executors.Executor(*(mock.Mock() for _ in range(7)))
    executor.overdue = lambda stuck: f"; {len(stuck)} stuck"
    with mock.patch.object(executors.Executor, "_write") as write:
        executor.write(tracked_gangs.TrackedGang(WORKLOAD), mock.Mock(), None)
        await asyncio.sleep(0)
    assert (write.call_args.args[-1]([MEMBER.pod]), executor.overdue([])) == ("1 stuck", "; 0 stuck")


def test_a_planner_takes_its_check_afterwards():
    cache, check = mock.Mock(), mock.Mock()
    cache.present.side_effect = [["a flavor"], []]
    reservations.Reservations(cache).listen(check)
    check.changed.assert_called_once_with("a flavor")


@pytest.mark.parametrize("state", [tracked_gangs.State.WAITING, tracked_gangs.State.REJECTED])
def test_replace_keeps_the_former_fields_of_a_gang_and_leaves_the_original_alone(state):
    gang = tracked_gangs.TrackedGang(WORKLOAD, state=state, said="before", driverless_since=3.0)
    other = dataclasses.replace(gang, said="after")
    assert (other.state, other.said, other.driverless_since) == (state, "after", 3.0)
    assert dataclasses.replace(gang, state=tracked_gangs.State.NEW).state is tracked_gangs.State.NEW
    assert (gang.state, gang.said) == (state, "before")


@pytest.mark.parametrize("flag", ["fleet_changed", "devices_changed", "foreign_changed"])
def test_a_shallow_copy_of_a_world_has_its_own_flags(flag):
    world = caches.World(None)
    other = copy.copy(world)
    setattr(other, flag, False)
    assert (getattr(world, flag), getattr(other, flag)) == (True, False)
    assert other.store is world.store
    assert other.moved_pods is world.moved_pods


@pytest.mark.parametrize("name", ["planned", "leaving", "standalone"])
def test_a_field_that_is_assigned_on_a_copy_of_a_world_stays_in_the_original(name):
    world = caches.World(None)
    before = getattr(world, name)
    setattr(copy.copy(world), name, {})
    assert getattr(world, name) is before
