"""Calls that programs made between two releases, by position and by name."""

import dataclasses
import inspect
from typing import Any, cast
from unittest import mock

import pytest

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views.binding import refused_nodes, scheduler_signs
from scheduler.core.gang import events
from scheduler.core.model import gangs, requests
from scheduler.inputs.claims import claim_drivers, device_catalog
from scheduler.inputs.cluster import caches, foreign_usage
from scheduler.inputs.objects import pods
from scheduler.programs.service.loop import executors
from simulator.planning.kueue import objects
from tests.released import stored
from tests.support.small_core import core

POD = pods.read({"metadata": {"namespace": "ml", "name": "w", "uid": "u"}, "spec": {"containers": []}})

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")


@pytest.mark.parametrize(
    ("kind", "before", "field"),
    [
        (pods.Pod, "volumes", "preempts"),
        (tracked_gangs.TrackedGang, "lacks_nodes_since", "task"),
        (refused_nodes.ClosedNode, "beside", "rejected"),
        (caches.ClusterCache, "roomy", "planned"),
        (objects.PodSet, "requests", "group"),
    ],
)
def test_fields_keep_their_positions(kind: Any, before: str, field: str) -> None:
    order = list(inspect.signature(kind).parameters)
    assert order[order.index(before) + 1] == field


def test_nodes_keep_a_place_in_the_queue_out() -> None:
    assert not core().keeps_out(key=(0, 0.0, 1), lasts_s=None)


def test_pods_are_overdue_by_their_uids() -> None:
    usage: Any = foreign_usage.ForeignUsage()
    list(usage.pod(dataclasses.replace(POD, node="n", deleting=True), False))
    assert [type(event) for event in usage.overdue(uids={"u"})] == [events.Occupied, events.Vacated]
    assert not list(usage.overdue({"u"}))


def test_no_claims_close_no_nodes() -> None:
    assert cast(Any, claim_drivers).nodes_without({}, {}, cast(device_catalog.Catalog, None)) == (frozenset(), 0)


def test_pods_are_marked_with_a_reason_or_without() -> None:
    executor = executors.Executor(*(mock.Mock() for _ in range(5)))
    with mock.patch.object(type(executor.pod_reports), "_show") as show:
        executor.mark_unschedulable([POD])
        executor.mark_unschedulable([POD], why="No GPUs")
    shown = [call.args[-1] for call in show.call_args_list]
    assert shown == [scheduler_signs.NO_NODES, f"{scheduler_signs.NO_NODES}. No GPUs"]


def test_a_pod_set_that_is_given_a_group_shares_its_domain() -> None:
    pod_set = objects.PodSet(gangs.Role("main", 1, requests.PodRequest()), 1, (), "ring", ("rack",))
    assert (pod_set.group, pod_set.role.constraint.together, pod_set.levels) == ("ring", "ring", ("rack",))


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_importing_everything_of_a_former_module_gives_its_former_names() -> None:
    imported: dict[str, object] = {}
    exec("from scheduler.kube.gangs.marks import *", imported)
    assert stored.load("public_names.json", stored.RELEASES[1])["scheduler.kube.gangs.marks"].keys() <= imported.keys()
