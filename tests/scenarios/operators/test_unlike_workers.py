"""A leader that starts before its workers needs room for them, also where they ask for other devices than it."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.inputs.workloads.operators import leader_worker_sets
from tests.support import bodies, clocks, live
from tests.support.owner_objects import POOL, created, member, pooled
from tests.support.statuses import status


async def with_workers(home: live.Cluster, workers: int, level: str, claim: str = "eight") -> dict[str, Any]:
    """Create a set whose leader has one GPU."""
    leader, worker = ({"spec": live.pod("x", claim=each)["spec"]} for each in ("one", claim))
    group = {"size": workers + 1, "leaderTemplate": leader, "workerTemplate": worker}
    spec = {"leaderWorkerTemplate": group, "startupPolicy": "LeaderReady"}
    return await created(
        home, leader_worker_sets.API, leader_worker_sets.KIND, spec, **{names.REQUIRED_LEVEL: level} if level else {}
    )


def pod(owner: dict[str, Any], index: int) -> dict[str, Any]:
    made = member(
        f"first-0-{index}",
        owner,
        {
            leader_worker_sets.NAME: "first",
            leader_worker_sets.GROUP_INDEX: "0",
            leader_worker_sets.WORKER_INDEX: str(index),
        },
    )
    made["spec"]["resourceClaims"] = live.pod("x", claim="eight" if index else "one")["spec"]["resourceClaims"]
    return made


@pytest.mark.parametrize("level", [POOL, ""])
async def test_capacity_is_kept_for_the_workers(tmp_path: Path, level: str) -> None:
    """Only one pool holds them all; a gang that comes between leader and workers would take their nodes."""
    async with live.cluster(tmp_path, "hgx-h100=6") as home:
        pools = await pooled(home, 1, 3, 2)
        await home.start(level_labels=POOL)
        owner = await with_workers(home, 2, level)
        await home.create(pod(owner, 0))
        await home.bound("first-0-0")
        await home.create(*(live.pod(f"other-{index}", "other", 4) for index in range(4)))
        await home.until(lambda: home.placement("gang-other"))
        await home.create(pod(owner, 1), pod(owner, 2))
        bound = await home.bound(*(f"first-0-{index}" for index in range(3)))
        assert not level or {pools[node] for node in bound.values()} == {"p1"}
        await home.api.delete(paths.of("v1", "pods", "default", "first-0-0"), grace_s=0)
        await home.create(pod(owner, 0))
        again = await home.bound("first-0-0")
        assert not level or pools[again["first-0-0"]] == "p1"


async def test_the_leader_waits_until_its_workers_have_capacity(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await pooled(home, 3)
        await home.start(level_labels=POOL)
        await home.create(live.pod("other"))
        await home.bound("other")
        await home.create(pod(await with_workers(home, 2, POOL), 0))
        await home.until(status(home, "lws-first-0", "GPU"))
        assert set(await home.claims()) == {"other"}
        await home.api.delete(paths.of("v1", "pods", "default", "other"), grace_s=0)
        await home.bound("first-0-0")


@clocks.virtual
async def test_an_old_leader_needs_capacity_for_the_workers_of_its_own_revision(tmp_path: Path) -> None:
    """Below a partition it gets workers with eight GPUs, although those of the set have one by now."""
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await pooled(home, 3)
        for revision, claim in (("old", "eight"), ("new", "one")):
            leader, worker = ({"spec": live.pod("x", claim=each)["spec"]} for each in ("one", claim))
            data = {"spec": {"leaderWorkerTemplate": {"leaderTemplate": leader, "workerTemplate": worker}}}
            metadata = {
                "name": f"first-{revision}-1",
                "labels": {leader_worker_sets.NAME: "first", leader_worker_sets.REVISION: revision},
            }
            item = {"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": metadata, "data": data}
            await home.api.create(paths.of("apps/v1", "controllerrevisions", "default"), item)
        await home.start(level_labels=POOL)
        await home.create(live.pod("other"))
        await home.bound("other")
        old = pod(await with_workers(home, 2, POOL, "one"), 0)
        old["metadata"]["labels"][leader_worker_sets.REVISION] = "old"
        await home.create(old)
        await asyncio.sleep(5)
        assert set(await home.claims()) == {"other"}
        await home.api.delete(paths.of("v1", "pods", "default", "other"), grace_s=0)
        await home.bound("first-0-0")


@pytest.mark.parametrize(("workers", "claim"), [(2, "absent"), (9, "eight")])
async def test_workers_that_can_not_be_foreseen_or_never_fit_report_it_themselves(
    tmp_path: Path, workers: int, claim: str
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await pooled(home, 3)
        await home.start(level_labels=POOL)
        await home.create(pod(await with_workers(home, workers, POOL, claim), 0))
        await home.bound("first-0-0")


@pytest.mark.parametrize(
    ("leader", "on_set", "bound"),
    [
        ({}, {}, False),
        ({}, {"muster.dev/required-level": "rack"}, False),
        ({}, {"leaderworkerset.sigs.k8s.io/exclusive-topology": "rack"}, True),
        ({"resourceClaims": [{"name": "devices"}]}, {}, True),
        ({"resourceClaims": [{"name": "devices"}], "nodeSelector": {"pool": "heads"}}, {}, False),
        (
            {"resourceClaims": [{"name": "devices"}], "nodeSelector": {"pool": "heads"}},
            {"muster.dev/required-level": "rack"},
            True,
        ),
    ],
)
def test_workers_are_not_bound_to_a_leader_that_their_level_is_not_for(
    leader: dict[str, object], on_set: dict[str, str], bound: bool
) -> None:
    """Such a leader starts wherever it fits, so its workers could wait for good beside a free rack."""
    notes = {"muster.dev/required-level": "rack"}
    workers = {"metadata": {"annotations": notes}, "spec": {"resourceClaims": [{"name": "devices"}]}}
    item = bodies.lws(3, on_set, "LeaderReady", leaderTemplate={"spec": leader}, workerTemplate=workers)
    members = [*bodies.lws_pods(0, [0], 3, node="n"), *bodies.lws_pods(0, [1, 2], 3, annotations=notes)]
    _, later = bodies.Cluster(item).gangs(*members)
    assert later.gang and later.gang.roles[0].constraint.required == "rack"
    assert bool(later.within) is bound
