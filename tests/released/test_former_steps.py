"""The classes that did the work of the life cycle's steps still do it, and a tracked gang takes its former fields."""

from unittest import mock

import pytest

from scheduler.cluster import fleet
from scheduler.lifecycle import gang_registry, patience, tracked_gangs
from scheduler.lifecycle.phases import gang_ends, missing_pods
from scheduler.lifecycle.views import gang_views
from scheduler.objects import pods
from scheduler.service.loop import decisions
from scheduler.workloads import observed_gangs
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
