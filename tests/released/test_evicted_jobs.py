"""A leader of today takes over the suspended and moved jobs of a released one, and what it knew of the autoscaler."""

import copy
import json
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.core.model import names
from tests.released import stored
from tests.scenarios.differential import node_pools, sites
from tests.support import clocks, scenarios

PLURALS = ("namespaces", "nodes", "tenants", "configmaps", "jobs", "pods", "gangplacements")
"""Owners come first, so that the garbage collector finds them."""


def take_over(was: dict, story: Callable[[sites.Site], Awaitable[None]]) -> None:
    async def play(site: sites.Site) -> None:
        cluster = site.cluster
        await cluster.home.stop()
        storages = {kind.plural: kind.storage for kind in cluster.server.objects.served.values()}
        for plural in PLURALS:
            for item in copy.deepcopy(was.get(plural, ())):
                cluster.store.put(storages[plural], item)
        await cluster.restart()
        await story(site)

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(clocks, "START", timestamps.seconds(was["stopped"]))
        sites.run(play, "", **was["settings"])


@stored.having("cluster/suspended.json")
def test_a_suspended_job_is_resumed_and_its_preemptor_starts(release: Path) -> None:
    was = stored.load("cluster/suspended.json", release)
    [train] = (job for job in was["jobs"] if job["spec"].get("suspend"))
    assert names.SUSPENDED_FOR in train["metadata"]["annotations"]

    async def story(site: sites.Site) -> None:
        await site.wait(30)
        job = site.cluster.get("jobs.batch", "train")
        assert not job["spec"]["suspend"] and names.SUSPENDED_FOR not in job["metadata"]["annotations"]
        assert scenarios.count_running(site.cluster, "smoke") == 2

    take_over(was, story)


@stored.having("cluster/moved.json")
def test_a_moved_job_keeps_its_first_start(release: Path) -> None:
    """The job `small` had started before `fixed`, and was moved afterwards."""

    async def story(site: sites.Site) -> None:
        await site.wait(30)
        held = {each.gang.name: each for each in site.cluster.home.scheduler.loop.machine.placed_gangs}
        small, fixed = held["default/job-small"], held["default/job-fixed"]
        assert small.start_time_for_quota_order < fixed.start_time_for_quota_order < small.started_at

    take_over(stored.load("cluster/moved.json", release), story)


@stored.having("cluster/yielded.json")
def test_a_job_that_has_yielded_counts_as_evicted(release: Path) -> None:
    """Up to 0.7.0, its deadline had also moved before that of a shorter job."""

    async def story(site: sites.Site) -> None:
        await site.wait(30)
        machine = scenarios.machine(site.cluster)
        long, medium = (machine.queue.waiting[f"default/job-{name}"] for name in ("long", "medium"))
        assert machine.gang_history.history_of(long.gang.name).evictions == 1
        assert (long.deadline < medium.deadline) == (release.name == "0.7.0")

    take_over(stored.load("cluster/yielded.json", release), story)


@stored.having("cluster/delayed.json")
def test_a_job_gets_its_replacement_policy_back_when_its_evicted_pod_has_ended(release: Path) -> None:
    was = stored.load("cluster/delayed.json", release)
    [train] = (job for job in was["jobs"] if names.REPLACEMENT_DELAYED in job["metadata"].get("annotations", {}))
    assert train["spec"]["podReplacementPolicy"] == "Failed"

    async def story(site: sites.Site) -> None:
        await site.wait(120)
        job = site.cluster.get("jobs.batch", "train")
        assert job["spec"]["podReplacementPolicy"] == "TerminatingOrFailed"
        assert names.REPLACEMENT_DELAYED not in job["metadata"]["annotations"]

    take_over(was, story)


@stored.having("cluster/node_limits.json")
def test_the_limits_of_node_groups_are_still_known(release: Path) -> None:
    was = stored.load("cluster/node_limits.json", release)
    [written] = (item["data"] for item in was["configmaps"] if item["metadata"]["name"] == "muster-run-times")

    async def story(site: sites.Site) -> None:
        record = site.cluster.home.scheduler.loop.supply.record
        assert record.limits and list(stored.differences(record, json.loads(written["node-limits.json"]))) == []

    take_over(was, story)


@stored.having("cluster/recovering.json")
def test_a_lost_node_a_lost_label_and_the_times_of_namespaces_and_the_charge_are_still_known(release: Path) -> None:
    was = stored.load("cluster/recovering.json", release)
    [written] = (item["data"] for item in was["configmaps"] if item["metadata"]["name"] == "muster-run-times")
    assert node_pools.ZONE not in was["nodes"][0]["metadata"]["labels"]

    async def story(site: sites.Site) -> None:
        await site.wait(90)
        loop = site.cluster.home.scheduler.loop
        assert loop.core.recoveries.nodes_of("default/job-train") == ("a1",)
        topology = loop.compiled.topology
        assert dict(topology.nodes[topology.row["a0"]].labels)[node_pools.ZONE] == "a"
        now = site.cluster.store.get("configmaps", "muster-system", "muster-run-times")["data"]
        assert all(now[key] == written[key] for key in ("charge.json", "managed-namespaces.json"))

    take_over(was, story)
