"""A leader of today takes over the suspended and moved jobs of a released one, and what it knew of the autoscaler."""

import copy
import json
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.core.model import names
from tests.released import stored
from tests.scenarios.differential import sites
from tests.support import clocks, scenarios

PLURALS = ("nodes", "tenants", "configmaps", "jobs", "pods", "gangplacements")
"""Owners come first, so that the garbage collector finds them."""


def take_over(was: dict, story: Callable[[sites.Site], Awaitable[None]]) -> None:
    async def play(site: sites.Site) -> None:
        cluster = site.cluster
        await cluster.home.stop()
        storages = {kind.plural: kind.storage for kind in cluster.server.objects.served.values()}
        for plural in PLURALS:
            for item in copy.deepcopy(was[plural]):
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
def test_a_job_that_has_yielded_keeps_its_deadline_before_that_of_a_shorter_job(release: Path) -> None:
    async def story(site: sites.Site) -> None:
        await site.wait(30)
        waiting = scenarios.machine(site.cluster).queue.waiting
        assert waiting["default/job-long"].deadline < waiting["default/job-medium"].deadline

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
