"""A user deletes the owner of a gang that runs: its pods end a moment later."""

from pathlib import Path

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from scheduler.inputs.workloads.operators import jobsets
from tests.patience import until
from tests.support import fake_kueue, live
from tests.support.owner_objects import jobset_member, replicated
from tests.support.statuses import events_with_reason
from tools.demo import jobset

POOL = "example.com/pool"
JOBSETS = paths.of(jobsets.API, "jobsets", "default")
PODS, NODES = paths.of("v1", "pods", "default"), paths.of("v1", "nodes")


async def test_the_second_stage_of_a_deleted_jobset_is_no_conflict(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await jobset.define(home.api)
        await home.start()
        later = replicated("workers", 2, dependsOn=[{"name": "data", "status": "Complete"}])
        spec = {"replicatedJobs": [replicated("data", 1), later]}
        await home.api.create(
            JOBSETS, {"apiVersion": jobsets.API, "kind": "JobSet", "metadata": {"name": "train"}, "spec": spec}
        )
        await home.create(*(jobset_member("workers", index) for index in range(2)))
        await home.bound("train-workers-0-0", "train-workers-0-1")
        await home.api.delete(f"{JOBSETS}/train")
        await home.create(live.pod("other"))
        await home.bound("other")
        for index in range(2):
            await home.api.delete(f"/api/v1/namespaces/default/pods/train-workers-0-{index}", grace_s=0)
        await home.create(live.pod("last", claim="eight"), live.pod("last-too", claim="eight"))
        await home.bound("last", "last-too")
        assert not await events_with_reason(home, "DeviceConflict")


async def test_a_jobset_that_is_resumed_while_its_old_leader_ends_goes_where_all_of_it_fits(tmp_path: Path) -> None:
    """Meanwhile a follower that has ended keeps no node."""
    async with live.cluster(tmp_path) as home:
        await jobset.define(home.api)
        pools = {}
        for number, node in enumerate(sorted(item["metadata"]["name"] for item in (await home.api.list(NODES))[0])):
            pools[node] = f"pool-{number // 2}"
            await home.api.patch(f"{NODES}/{node}", {"metadata": {"labels": {POOL: pools[node]}}})
        await home.start(level_labels=POOL)
        notes = {"alpha.jobset.sigs.k8s.io/exclusive-topology": POOL}
        spec = {"replicatedJobs": [replicated("workers", 2)]}
        body = {"apiVersion": jobsets.API, "kind": "JobSet", "metadata": {"name": "train", "annotations": notes}}
        await home.api.create(JOBSETS, {**body, "spec": spec})

        async def started(attempt: str) -> str:
            """Make the leader, then the follower, and return the pool that both are in."""
            nodes: dict[str, str] = {}
            for index in range(2):
                pod = jobset_member("workers", index)
                name = pod["metadata"]["name"] = f"train-workers-0-{index}-{attempt}"
                pod["metadata"]["finalizers"] = ["test/slow"] if index == 0 else []
                await home.create(pod)
                nodes |= await home.bound(name)
            [pool] = {pools[node] for node in nodes.values()}
            return pool

        before = await started("a")
        await home.api.patch(f"{JOBSETS}/train", {"spec": {"suspend": True}})
        for index in range(2):
            await home.api.delete(f"{PODS}/train-workers-0-{index}-a", grace_s=0)
        other = live.pod("other")
        other["spec"]["nodeSelector"] = {POOL: before}
        await home.create(other)
        await home.bound("other")
        await home.api.patch(f"{JOBSETS}/train", {"spec": {"suspend": False}})
        assert await started("b") != before


async def test_pods_that_outlive_their_owner_count_for_its_tenant_at_the_next_scheduler(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await jobset.define(home.api)
        await home.start()
        spec = {"replicatedJobs": [replicated("workers", 2)]}
        body = {"apiVersion": jobsets.API, "kind": "JobSet", "metadata": {"name": "train"}, "spec": spec}
        await home.api.create(JOBSETS, body)
        pods = [jobset_member("workers", index) for index in range(2)]
        for pod in pods:
            pod["metadata"]["labels"][names.TENANT] = "research"
        await home.create(*pods)
        await home.bound("train-workers-0-0", "train-workers-0-1")
        await home.api.delete(f"{JOBSETS}/train")
        await home.stop()
        await home.start()
        assert home.scheduler and home.scheduler.loop
        ledger = home.scheduler.loop.machine.ledger
        await until(lambda: ledger.used)
        assert set(ledger.used) == {"research"}


async def test_pods_that_outlive_their_job_run_on_without_a_conflict(tmp_path: Path) -> None:
    """As after `kubectl delete --cascade=orphan`: the garbage collector takes the owner off one pod after the other."""
    async with live.cluster(tmp_path) as home:
        await home.start()
        path = paths.of("batch/v1", "jobs", "default")
        spec = replicated("old", 2)["template"]["spec"]
        body = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "old"}, "spec": spec}
        made = await home.api.create(path, body)
        owner = {
            "apiVersion": "batch/v1",
            "kind": "Job",
            "name": "old",
            "uid": made["metadata"]["uid"],
            "controller": True,
        }
        pods = [live.pod(f"old-{index}") for index in range(2)]
        for index, pod in enumerate(pods):
            pod["metadata"] |= {"labels": {"batch.kubernetes.io/job-completion-index": str(index)}}
            pod["metadata"] |= {"ownerReferences": [owner]}
        await home.create(*pods)
        await home.bound("old-0", "old-1")
        assert home.scheduler and home.scheduler.loop
        tracked = home.scheduler.loop.tracked
        for index in range(2):
            change = {"metadata": {"ownerReferences": None}}
            await home.api.patch(f"/api/v1/namespaces/default/pods/old-{index}", change)
            await until(lambda name=f"default/pod-old-{index}": name in tracked)
        await home.api.delete(f"{path}/old")
        await home.create(*(live.pod(f"next-{index}", "next", 2) for index in range(2)))
        await home.bound("next-0", "next-1")
        assert not await events_with_reason(home, "DeviceConflict")
        assert set(await home.pods()) == {"old-0", "old-1", "next-0", "next-1"}


async def test_the_evicted_stages_of_a_jobset_start_again_only_with_capacity_for_both(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await jobset.define(home.api)
        await home.start()
        stages = [replicated("data", 2), replicated("workers", 2, dependsOn=[{"name": "data", "status": "Ready"}])]
        for stage in stages:
            stage["template"]["spec"]["template"]["spec"] = live.pod("any", gated=False)["spec"]
        body = {"apiVersion": jobsets.API, "kind": "JobSet", "metadata": {"name": "train"}}
        await home.api.create(JOBSETS, {**body, "spec": {"replicatedJobs": stages}})
        train = [jobset_member(role, index) for role in ("data", "workers") for index in range(2)]
        named = [pod["metadata"]["name"] for pod in train]
        await home.create(*train)
        await home.bound(*named)
        urgent = [live.pod(f"urgent-{index}", "urgent", 4) for index in range(4)]
        await home.create(*({**pod, "spec": pod["spec"] | {"priority": 100}} for pod in urgent))
        await home.bound(*(pod["metadata"]["name"] for pod in urgent))
        await home.create(*train)

        async def held_back() -> bool:
            return any(
                "the start of the first stage" in event["note"]
                for event in await events_with_reason(home, "GangIncomplete")
            )

        await home.until(held_back)
        for index in range(2):
            await home.api.patch(f"{PODS}/urgent-{index}/status", {"status": {"phase": "Succeeded"}})
        await home.create(live.pod("small"))
        await home.bound("small")
        assert not any(name in named for name in await home.claims())
        for name in ("small", "urgent-2", "urgent-3"):
            await home.api.patch(f"{PODS}/{name}/status", {"status": {"phase": "Succeeded"}})
        await home.bound(*named)


async def test_a_stage_that_waits_leaves_the_queue_once_the_first_has_lost_its_pods(tmp_path: Path) -> None:
    async with live.cluster(tmp_path) as home:
        await jobset.define(home.api)
        await home.start()
        stages = [replicated("data", 1), replicated("workers", 2, dependsOn=[{"name": "data", "status": "Ready"}])]
        for stage in stages:
            stage["template"]["spec"]["template"]["spec"] = live.pod("any", gated=False)["spec"]
        body = {"apiVersion": jobsets.API, "kind": "JobSet", "metadata": {"name": "train"}}
        await home.api.create(JOBSETS, {**body, "spec": {"replicatedJobs": stages}})
        await home.create(jobset_member("data", 0))
        await home.bound("train-data-0-0")
        urgent = [live.pod(f"urgent-{index}", "urgent", 3) for index in range(3)]
        await home.create(*({**pod, "spec": pod["spec"] | {"priority": 100}} for pod in urgent))
        await home.bound(*(pod["metadata"]["name"] for pod in urgent))
        await home.create(*(jobset_member("workers", index) for index in range(2)))
        loop, later = fake_kueue.shell(home), "default/jobset-train.workers"
        await until(lambda: loop.machine.is_tracking_gang(later))
        await home.api.delete(f"{PODS}/train-data-0-0", grace_s=0)
        await until(lambda: loop.tracked[later].workload.unbindable)
        assert not loop.machine.is_tracking_gang(later)
