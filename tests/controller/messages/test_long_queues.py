"""The work of explaining a wait does not grow with the number of running gangs, except at the front of the queue."""

from unittest import mock

import pytest

from benchmarks.busy import statuses
from scheduler.controller.messages import waits
from scheduler.core.gang import events
from scheduler.core.gang.preemption import rights
from scheduler.core.gang.queries import longer_jobs
from scheduler.inputs.cluster import caches
from tests.core.gang.tenants.teams import Teams, quota, tenant
from tests.support.small_core import gang


def full_cluster(cpu, resumable=False):
    machine = Teams.of(tenant("a", quota(12)), tenant("b", quota(12)), mode="quick", preempt=True).machine
    for number in range(40):
        machine.handle(
            events.GangSubmitted(gang(f"ml/j{number}", 1, 1, cpu=cpu, tenant="ab"[number % 2], resumable=resumable)),
            number,
        )
    return machine


def examine_victims(machine):
    """Return the waiting gangs whose explanations look at the running ones."""
    found, cache = [], caches.ClusterCache(mock.Mock())
    for name in machine.queue.gang_names_in_order():
        with (
            mock.patch.object(
                rights.PreemptionRights,
                "find_right_to_preempt",
                autospec=True,
                side_effect=rights.PreemptionRights.find_right_to_preempt,
            ) as over,
            mock.patch.object(
                longer_jobs, "longer_jobs_with_preemptible_times", wraps=longer_jobs.longer_jobs_with_preemptible_times
            ) as yielding,
        ):
            assert "GPU" in statuses.message(machine, cache, name)
        found += [name] * (over.called or yielding.called)
    return found


@pytest.mark.regression
@pytest.mark.parametrize("resumable", [False, True])
def test_victims_are_examined_only_for_the_first_gangs_of_each_tenant(monkeypatch, resumable):
    machine = full_cluster(cpu=int(Teams.of().machine.snapshot.cpu_free.min()) // 4, resumable=resumable)
    assert examine_victims(machine) == machine.queue.gang_names_in_order()
    monkeypatch.setattr(waits, "FEW_RUNNING", 10)
    assert examine_victims(machine) == machine.queue.gang_names_in_order()[: 2 * waits.FIRST]


@pytest.mark.regression
def test_victims_are_not_examined_for_cpus_that_every_node_has():
    assert not examine_victims(full_cluster(cpu=1))
