"""Kinds of other projects in a whole scheduler: coscheduling's PodGroups, InferencePools; and gangs that lose a part."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle import patience
from scheduler.controller.writer import inference_pools
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import recognition
from scheduler.inputs.workloads.operators import jobs
from scheduler.programs.service.loop import control_loop
from tests.patience import until
from tests.support import bodies, live
from tests.support.cluster_pods import labelled
from tests.support.custom_resources import INFERENCE, NATIVE, SIGS, install
from tests.support.statuses import events_with_reason


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        yield cluster


async def test_a_pod_group_of_coscheduling_is_a_gang_of_its_least_members(home: live.Cluster) -> None:
    await install(home, SIGS, "PodGroup")
    group = {"apiVersion": SIGS, "kind": "PodGroup", "metadata": {"name": "ring"}, "spec": {"minMember": 2}}
    await home.api.create(paths.of(SIGS, "podgroups", "default"), group)
    await home.start()
    label = {"scheduling_x-k8s_io__pod-group": "ring"}
    await home.create(labelled("r-0", "eight", **label))
    assert home.scheduler and home.scheduler.loop
    now = home.scheduler.loop

    async def seen() -> bool:
        return "default/sigs-podgroup-ring" in now.tracked

    await home.until(seen)
    assert await home.claims() == {}, "one of two"
    await home.create(labelled("r-1", "eight", **label))
    nodes = await home.bound("r-0", "r-1")
    assert len(set(nodes.values())) == 2
    record = await home.placement("sigs-podgroup-ring")
    assert record and record["metadata"]["ownerReferences"][0]["kind"] == "PodGroup"


async def test_the_launcher_of_an_mpi_job_counts_for_its_group(home: live.Cluster) -> None:
    """It is the pod of a Job of its own, and the group's minimum has it."""
    await install(home, SIGS, "PodGroup")
    group = {"apiVersion": SIGS, "kind": "PodGroup", "metadata": {"name": "hvd"}, "spec": {"minMember": 3}}
    await home.api.create(paths.of(SIGS, "podgroups", "default"), group)
    await home.start()
    label = {"scheduling_x-k8s_io__pod-group": "hvd"}
    launcher = labelled("hvd-launcher", "", **label)
    del launcher["spec"]["resourceClaims"], launcher["spec"]["schedulingGates"]
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "hvd-launcher"}, "spec": {"template": {}}}
    uid = (await home.api.create(paths.of("batch/v1", "jobs", "default"), job))["metadata"]["uid"]
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "hvd-launcher", "uid": uid, "controller": True}
    launcher["metadata"]["ownerReferences"] = [owner]
    await home.create(launcher, *(labelled(f"hvd-worker-{i}", "eight", **label) for i in range(2)))
    await home.bound("hvd-worker-0", "hvd-worker-1")


async def test_pods_join_a_group_that_runs_beside_those_that_no_node_can_take(home: live.Cluster) -> None:
    """An autoscaler asks for several kinds of workers, and one of them has no nodes yet."""
    await install(home, SIGS, "PodGroup")
    group = {"apiVersion": SIGS, "kind": "PodGroup", "metadata": {"name": "ring"}, "spec": {"minMember": 1}}
    await home.api.create(paths.of(SIGS, "podgroups", "default"), group)
    future = "device.attributes['gpu.muster.dev'].productName == 'H900'"
    await home.create(live.template("future", 1, selectors=[{"cel": {"expression": future}}]))
    await home.start()
    label = {"scheduling_x-k8s_io__pod-group": "ring"}
    await home.create(labelled("first", "one", **label))
    await home.bound("first")
    full = live.pod("full")
    await home.create(full)
    node = (await home.bound("full"))["full"]
    pinned = labelled("pinned", "one", **label)
    pinned["spec"]["nodeSelector"] = {"kubernetes.io/hostname": node}
    await home.create(pinned, labelled("second", "one", **label))
    await home.bound("second")
    await home.create(labelled("future", "future", **label), labelled("third", "one", **label))
    await home.bound("third")


@pytest.mark.parametrize("lacks", ["future", "absent"])
async def test_pods_that_join_a_group_when_capacity_appears_wait_for_none_that_can_not_start(
    home: live.Cluster, lacks: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No node has the devices of the other pod, or its claim is never made."""
    monkeypatch.setattr(patience, "REPORT_S", 0.5)
    await install(home, SIGS, "PodGroup")
    group = {"apiVersion": SIGS, "kind": "PodGroup", "metadata": {"name": "ring"}, "spec": {"minMember": 1}}
    await home.api.create(paths.of(SIGS, "podgroups", "default"), group)
    future = "device.attributes['gpu.muster.dev'].productName == 'H900'"
    await home.create(live.template("future", 1, selectors=[{"cel": {"expression": future}}]))
    await home.start()
    label = {"scheduling_x-k8s_io__pod-group": "ring"}
    await home.create(labelled("first", "one", **label), live.pod("full"))
    await home.bound("first", "full")
    await home.create(labelled("other", lacks, **label), labelled("second", "eight", **label))
    assert home.scheduler and home.scheduler.loop
    known = home.scheduler.loop.cache.gangs

    async def seen() -> bool:
        return len(known.members("default/sigs-podgroup-ring")) == 3 and not known.pending.gangs

    await home.until(seen)
    await home.api.delete(paths.of("v1", "pods", "default", "full"), grace_s=0)
    await home.bound("second")


async def test_pod_groups_of_a_group_start_together_also_when_it_is_seen_last(home: live.Cluster) -> None:
    kinds = {"PodGroup": "podgroups", "CompositePodGroup": "compositepodgroups"}
    for kind in kinds:
        await install(home, NATIVE, kind)
    await home.start()

    async def group(kind: str, name: str, **spec: Any) -> None:
        body = {"apiVersion": NATIVE, "kind": kind, "metadata": {"name": name}, "spec": spec}
        await home.api.create(paths.of(NATIVE, kinds[kind], "default"), body)

    def member(ring: str) -> dict[str, Any]:
        pod = live.pod(f"{ring}-0")
        pod["spec"]["schedulingGroup"] = {"podGroupName": ring}
        return pod

    for ring in ("ring-a", "ring-b"):
        policy = {"gang": {"minCount": 1}}
        await group("PodGroup", ring, parentCompositePodGroupName="train", schedulingPolicy=policy)
    await home.create(member("ring-a"))
    await group("CompositePodGroup", "train", schedulingPolicy={"gang": {"minGroupCount": 2}})
    assert home.scheduler and home.scheduler.loop
    tracked = home.scheduler.loop.tracked

    async def waits() -> bool:
        gang = tracked.get("default/compositepodgroup-train")
        return gang is not None and "1 of 2 groups" in gang.workload.waiting_for

    await home.until(waits)
    assert await home.claims() == {}
    await home.create(member("ring-b"))
    assert len(set((await home.bound("ring-a-0", "ring-b-0")).values())) == 2


async def test_a_pod_that_kube_scheduler_would_not_bind_holds_nothing_and_reports_why(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "BEHIND_S", 0.0)
    """Half of a Job has completed, the other pod fails, and the Job's PodGroup asks for two pods that live."""
    await install(home, NATIVE, "PodGroup")
    await home.start()
    groups, jobs = paths.of(NATIVE, "podgroups", "default"), paths.of("batch/v1", "jobs", "default")
    spec = {"schedulingPolicy": {"gang": {"minCount": 2}}}
    await home.api.create(groups, {"apiVersion": NATIVE, "kind": "PodGroup", "metadata": {"name": "g"}, "spec": spec})
    spec = {"parallelism": 2, "completions": 2, "completionMode": "Indexed", "template": {"spec": {"containers": []}}}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "train"}, "spec": spec}
    uid = (await home.api.create(jobs, job))["metadata"]["uid"]
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "train", "uid": uid, "controller": True}

    def member(name: str, index: int) -> dict[str, Any]:
        pod = labelled(name, "eight", **{"batch_kubernetes_io__job-completion-index": str(index)})
        pod["metadata"]["ownerReferences"] = [owner]
        pod["spec"]["schedulingGroup"] = {"podGroupName": "g"}
        return pod

    await home.create(member("first", 0), member("second", 1))
    await home.bound("first", "second")
    for name, phase in (("first", "Succeeded"), ("second", "Failed")):
        await home.api.patch(paths.of("v1", "pods", "default", name, "status"), {"status": {"phase": phase}})
    await home.create(member("again", 1))

    async def said() -> bool:
        status = (await home.placement("job-train") or {}).get("status") or {}
        return "2 active pods in PodGroup default/g, which has 1" in status.get("message", "")

    await home.until(said)
    await home.create(*(live.pod(f"other-{i}", "other", 2) for i in range(2)))
    await home.bound("other-0", "other-1")
    for i in range(2):
        await home.api.delete(paths.of("v1", "pods", "default", f"other-{i}"), grace_s=0)
    await home.api.patch(f"{groups}/g", {"spec": {"schedulingPolicy": {"gang": {"minCount": 1}}}})
    await home.bound("again")


async def test_what_is_told_of_a_pod_is_reported_on_the_inference_pool_that_it_serves(home: live.Cluster) -> None:
    await install(home, INFERENCE, "InferencePool")
    for name, labels in {"chat": {"app": "chat"}, "other": {"app": "other"}, "every": {}}.items():
        spec = {"selector": {"matchLabels": labels}, "targetPorts": [{"number": 8000}]}
        body = {"apiVersion": INFERENCE, "kind": "InferencePool", "metadata": {"name": name}, "spec": spec}
        await home.api.create(paths.of(INFERENCE, "inferencepools", "default"), body)
    await home.start()
    await home.create(*(labelled(f"c-{i}", "eight", app="chat") for i in range(2)))
    await home.bound("c-0", "c-1")
    await home.create(labelled("c-2", "eight", app="chat"))

    async def waiting() -> list[dict[str, Any]]:
        return [
            event for event in await events_with_reason(home, "GangWaiting", "InferencePool") if "c-2" in event["note"]
        ]

    [event] = await home.until(waiting)
    assert (event["regarding"]["name"] == "chat" and "8 GPUs" in event["note"]) or "1 pods" in event["note"]
    planned = await events_with_reason(home, "GangPlanned", "InferencePool")
    assert {event["regarding"]["name"] for event in planned} == {"chat"} and len(planned) == 2
    assert home.scheduler and home.scheduler.loop
    cache = home.scheduler.loop.cache
    assert [member.name for member in inference_pools.members(cache, "default", "chat")] == ["c-0", "c-1", "c-2"]
    assert inference_pools.members(cache, "default", "every") == []
    assert inference_pools.members(cache, "default", "none") == []


@pytest.mark.parametrize(
    ("labels", "wanted", "expected"),
    [({"a": "1"}, {"a": "1"}, True), ({"a": "2"}, {"a": "1"}, False), ({"a": "1"}, {"a": "1", "b": "2"}, False)],
)
def test_selectors(labels: dict[str, str], wanted: dict[str, str], expected: bool) -> None:
    pod = pods.Pod("ml", "p", "u", "1", labels, {})
    assert inference_pools.selects({"spec": {"selector": {"matchLabels": wanted}}}, pod) is expected
    assert not inference_pools.selects({"spec": {}}, pod)


async def test_a_gang_that_loses_a_claim_while_it_waits_reports_it_and_reports_why_it_waits_then(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "BEHIND_S", 0.0)
    await home.start()
    await home.create(live.pod("full-0", "full", 2), live.pod("full-1", "full", 2))
    await home.bound("full-0", "full-1")
    claim = await made_claim(home)
    await home.create(claim)
    late = live.pod("late", "late", 1)
    late["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "mine"}]
    await home.create(late)
    assert home.scheduler and home.scheduler.loop

    async def reason(word: str) -> str:
        status = (await home.placement("gang-late") or {}).get("status", {})
        return status["message"] if status.get("reason") == word else ""

    await home.until(lambda: reason("InsufficientGPUs"))
    await home.api.delete(paths.of(paths.RESOURCE, "resourceclaims", "default", "mine"))
    assert "there is no ResourceClaim mine" in await home.until(lambda: reason("Invalid"))
    [event] = await home.until(lambda: events_with_reason(home, "GangInvalid", "Pod"))
    assert event["regarding"]["name"] == "late" and event["type"] == "Warning"
    await home.create(claim)
    await home.until(lambda: reason("InsufficientGPUs"))
    for name in ("full-0", "full-1"):
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)
    await home.bound("late")


async def test_a_gang_that_loses_a_pod_while_it_waits_reports_it_and_reports_why_it_waits_then(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "BEHIND_S", 0.0)
    await home.start()
    await home.create(live.pod("full-0", "full", 2), live.pod("full-1", "full", 2))
    await home.bound("full-0", "full-1")
    await home.create(*(live.pod(f"w-{i}", "late", 2) for i in range(2)))

    async def message(reason: str) -> str:
        status = (await home.placement("gang-late") or {}).get("status", {})
        return str(status["message"]) if status.get("reason") == reason else ""

    await home.until(lambda: message("InsufficientGPUs"))
    assert not await events_with_reason(home, "GangIncomplete")
    await home.api.delete("/api/v1/namespaces/default/pods/w-1", grace_s=0)
    assert "1 of 2 pods" in await home.until(lambda: message("Incomplete"))
    [event] = await home.until(lambda: events_with_reason(home, "GangIncomplete", "Pod"))
    assert event["regarding"]["name"] == "w-0"
    await home.create(live.pod("w-1", "late", 2))
    await home.until(lambda: message("InsufficientGPUs"))
    for name in ("full-0", "full-1"):
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)
    await home.bound("w-0", "w-1")


async def test_gangs_that_use_up_a_quota_with_waiting_pods_are_told_of_each_other(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_loop, "PATIENCE_S", 0.5)
    await home.start()
    assert home.scheduler and home.scheduler.loop
    quota = {"metadata": {"name": "team"}, "status": {"hard": {"pods": "2"}, "used": {"pods": "2"}}}
    home.scheduler.loop.cache.store["resourcequotas"]["default", "team"] = quota  # the server has no such kind
    await home.create(live.pod("a-0", "a", 2), live.pod("b-0", "b", 2))

    async def message(gang: str) -> str:
        return str(((await home.placement(f"gang-{gang}") or {}).get("status") or {}).get("message", ""))

    for gang, other in ("ab", "ba"):
        text = await home.until(lambda gang=gang: message(gang))
        assert "waiting for 1 of 2 pods; ResourceQuota team does not allow" in text
        assert f"also by pods of default/gang-{other}, which can't start either" in text


@pytest.mark.parametrize("kind", ["resourceclaims", "resourceclaimtemplates", "deviceclasses"])
async def test_nothing_is_reported_of_an_object_that_is_seen_a_moment_after_the_pod_that_names_it(
    home: live.Cluster, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "BEHIND_S", 3600.0)
    await home.start()
    late, later = live.pod("late", "late", 1, claim="mine"), live.template("mine", 8, "mine")
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), live.device_class("mine"))
    if kind == "resourceclaims":
        late["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "mine"}]
        later = await made_claim(home)
    elif kind == "deviceclasses":
        await home.api.delete(paths.of(paths.RESOURCE, kind, "", "mine"))
        await home.api.create(paths.of(paths.RESOURCE, "resourceclaimtemplates", "default"), later)
        later = live.device_class("mine")
    await home.create(late)
    assert home.scheduler and home.scheduler.loop
    tracked = home.scheduler.loop.tracked
    await until(lambda: any(getattr(gang.phase, "since", None) is not None for gang in tracked.values()))
    await home.api.create(paths.of(paths.RESOURCE, kind, "" if kind == "deviceclasses" else "default"), later)
    await home.bound("late")
    assert not await events_with_reason(home, "GangInvalid", "Pod")


async def test_a_pod_whose_claim_does_not_exist_is_notified_and_runs_when_it_does(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patience, "BEHIND_S", 0.0)
    await home.start()
    late = live.pod("late", "late", 1)
    late["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "mine"}]
    await home.create(late)
    [event] = await home.until(lambda: events_with_reason(home, "GangInvalid", "Pod"))
    assert "there is no ResourceClaim mine" in event["note"]
    await home.create(await made_claim(home))
    await home.bound("late")


async def test_a_claim_that_all_pods_of_a_job_name_is_counted_once_before_they_exist(home: live.Cluster) -> None:
    """As Kueue's check and a question about a manifest see the Job."""
    await home.start()
    await home.create(await made_claim(home))
    assert home.scheduler and home.scheduler.loop
    loop, spec = home.scheduler.loop, live.pod("w")["spec"]
    spec["resourceClaims"] = [{"name": "devices", "resourceClaimName": "mine"}]
    own = {"parallelism": 4, "completions": 4, "completionMode": "Indexed", "template": {"spec": spec}}
    job = {"metadata": {"namespace": "default", "name": "train", "uid": "u"}, "spec": own}
    await until(lambda: loop.cache.claim("default", "mine"))
    [stage] = recognition.expected(
        jobs.Job().gang_identity_of_owner("default", "train"),
        bodies.Objects({("Job", "default", "train"): job}),
        lambda pod: loop.view.wanted(pod, loop.compiled),
    )
    assert stage.gang is not None
    [role] = stage.gang.roles
    assert (role.count, role.request.gpus, role.request.cpu_milli, role.request.memory_mib) == (1, 8, 4000, 4096)


async def made_claim(home: live.Cluster) -> dict[str, Any]:
    """Return a claim of eight GPUs that no pod owns."""
    template = await home.api.get(paths.of(paths.RESOURCE, "resourceclaimtemplates", "default", "eight"))
    spec = template["spec"]["spec"]
    return {"apiVersion": paths.RESOURCE, "kind": "ResourceClaim", "metadata": {"name": "mine"}, "spec": spec}
