"""A lone pod without a controller has no pin, and gets another node when its own fails before the binding."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle.views.planning import pins
from scheduler.controller.writer import evictors
from scheduler.endpoints.webhook.pod_rules import former_places
from scheduler.inputs.objects import pods
from tests.controller.writer.single_pods import CLAIMS, free, node_after, own_devices, told, ungated
from tests.support import clocks, cluster_pods, live, mock_clusters


@pytest.fixture(autouse=True)
def unbound(monkeypatch: pytest.MonkeyPatch) -> None:
    """Bind no pod."""
    monkeypatch.setattr("tests.testbed.embedded.controllers.Controllers._schedule", lambda *_: None)


@pytest.fixture(autouse=True)
def quiet(monkeypatch: pytest.MonkeyPatch) -> None:
    """Polling would take most of the processor time of these long waits. Unbound pods need no kubelet to end."""
    mock_clusters.quiet_scheduler(monkeypatch, looks_ahead=True)


@pytest.mark.parametrize("leader", ["same", "next"])
@pytest.mark.parametrize("change", [{"unschedulable": True}, {"taints": [{"key": "a", "effect": "NoSchedule"}]}])
@clocks.virtual
async def test_it_is_planned_again_as_it_is(tmp_path: Path, change: dict[str, Any], leader: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await own_devices(home)
        pod = await ungated(home, live.pod("p"))
        assert "affinity" not in pod["spec"]
        assert not former_places.without(pod)["metadata"]["annotations"]
        first = await node_after(home, 0)
        if leader == "next":
            await home.stop()
        await home.api.patch(f"/api/v1/nodes/{first}", {"spec": change})
        await free(home)
        if leader == "next":
            await home.start()
        assert await node_after(home, 15) not in ("", first)
        assert (await home.pods())["p"]["metadata"]["uid"] == pod["metadata"]["uid"]


@clocks.virtual
async def test_a_node_that_fails_it_for_no_known_reason_gets_one_more_try(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await own_devices(home)
        await ungated(home, live.pod("p"))
        await free(home)
        assert await node_after(home, 15)
        await free(home)
        assert not await node_after(home, 60)


@pytest.mark.parametrize("reserved", [False, True])
@clocks.virtual
async def test_it_leaves_a_node_on_which_each_binding_fails(tmp_path: Path, reserved: bool) -> None:
    """While its claim is reserved, kube-scheduler could bind it without another look at the claim."""
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await own_devices(home)
        await ungated(home, live.pod("p"))
        first = await node_after(home, 0)
        await fail_binding(home)
        assert not reserved or await node_after(home, 400) == first
        [claim], _ = await home.api.list(CLAIMS)
        await home.api.patch(f"{CLAIMS}/{claim['metadata']['name']}/status", {"status": {"reservedFor": None}})
        assert reserved or await node_after(home, 290) == first
        assert await node_after(home, 30) not in ("", first)


@pytest.mark.parametrize("why", ["controller", "gang", "many nodes", "devices are not owned", "tolerates"])
@clocks.virtual
async def test_other_pods_are_pinned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, why: str) -> None:
    monkeypatch.setattr(pins, "MOST_NODES", 1 if why == "many nodes" else 2)
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        if why != "devices are not owned":
            await own_devices(home)
        await home.create(live.template("tolerant", 1, tolerations=[{"operator": "Exists"}]))
        pod = live.pod("p", "g" if why == "gang" else "", 1, "tolerant" if why == "tolerates" else "one")
        pod = await cluster_pods.owned(home, "p") if why == "controller" else pod
        assert "affinity" in (await ungated(home, pod))["spec"]


async def close(home: live.Cluster, name: str, closed: bool = True) -> str:
    """Cordon the node of a pod, or open it again; return it."""
    node = (await home.claims())[name][0].partition("/")[0]
    await home.api.patch(f"/api/v1/nodes/{node}", {"spec": {"unschedulable": closed}})
    return node


@clocks.virtual
async def test_a_pinned_bare_pod_is_deleted_when_its_node_stays_closed(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await ungated(home, live.pod("p"))
        for closed, seconds in ((True, 200), (False, 200), (True, 290)):
            node = await close(home, "p", closed)
            await asyncio.sleep(seconds)
        assert "p" in await home.pods() and "will be deleted if its node stays unschedulable for 300 s" in await told(
            home, "p"
        )
        await asyncio.sleep(20)
        assert not await home.pods()
        assert "The pod is deleted; no controller will recreate it" in await told(home, "p")
        assert f"1 pod on node {node}," in await told(home, "p")


@clocks.virtual
async def test_a_pod_without_a_pin_outlasts_a_closed_node(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await own_devices(home)
        await ungated(home, live.pod("p"))
        await close(home, "p")
        await asyncio.sleep(700)
        assert "p" in await home.pods() and "can't move to another node" not in await told(home, "p")


@clocks.virtual
async def test_a_bare_gang_loses_only_the_pod_of_the_closed_node_and_takes_the_next(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        await home.create(live.pod("q", "g", 2))
        await ungated(home, live.pod("p", "g", 2))
        await cluster_pods.bind(home, "q", (await home.claims())["q"][0].partition("/")[0])
        node = await close(home, "p")
        await home.stop()
        await home.start()
        await asyncio.sleep(330)
        assert set(await home.pods()) == {"q"} and "1 of 2 pods is deleted; no controller" in await told(home, "q")
        await home.create(live.pod("p", "g", 2))
        await asyncio.sleep(10)
        assert not (await home.claims())["p"][0].startswith(f"{node}/")


@clocks.virtual
async def test_a_gang_that_has_its_minimum_outlasts_a_pod_that_is_given_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The control loop sees the mark on that pod before the pod is gone."""
    remove = evictors.Evictor._evict_or_delete_pod

    async def slowly(self: evictors.Evictor, pod: pods.Pod, mark: evictors.Condition) -> None:
        await asyncio.sleep(1)
        await remove(self, pod, mark)

    monkeypatch.setattr(evictors.Evictor, "_evict_or_delete_pod", slowly)
    async with live.cluster(tmp_path, "hgx-h100=3") as home:
        above = (await cluster_pods.owned(home, "p"))["metadata"]["ownerReferences"]
        first, second = (live.pod(name, "g", 2, min_member="1") for name in "qp")
        first["metadata"]["ownerReferences"] = second["metadata"]["ownerReferences"] = above
        await home.create(first)
        await ungated(home, second)
        await cluster_pods.bind(home, "q", (await home.claims())["q"][0].partition("/")[0])
        await close(home, "p")
        await asyncio.sleep(30)
        [left] = (await home.pods()).values()
        assert left["metadata"]["name"] == "q" and "deletionTimestamp" not in left["metadata"]


@clocks.virtual
async def test_a_pod_by_itself_hears_of_no_gang(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "") as home:
        await home.start()
        await home.create(live.pod("p"))
        await asyncio.sleep(60)
        [condition] = (await home.pods())["p"]["status"]["conditions"]
        assert condition["message"].startswith("no node has room for this pod; ")


async def fail_binding(home: live.Cluster, **status: str) -> None:
    failed = {"type": "PodScheduled", "status": "False", "reason": "SchedulerError", "message": "no volume"}
    path = paths.of("v1", "pods", "default", "p", "status")
    await home.api.patch(path, {"status": {"conditions": [failed], **status}})


@pytest.mark.parametrize("gang", ["", "g"])
@clocks.virtual
async def test_a_pinned_bare_pod_that_stays_refused_leaves_once_another_waits(tmp_path: Path, gang: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        pod = await ungated(home, live.pod("p", gang, 1))
        await fail_binding(home, nominatedNodeName=pods.read(pod).pinned)
        await asyncio.sleep(700)
        assert "p" in await home.pods() and "if another gang is waiting for its node" in await told(home, "p")
        await home.create(live.pod("next"))
        await asyncio.sleep(200)
        await fail_binding(home)
        await asyncio.sleep(10)
        assert "p" in await home.pods()
        await asyncio.sleep(200)
        assert set(await home.claims()) == {"next"} and "no volume. The pod is deleted" in await told(home, "p")


@clocks.virtual
async def test_a_refused_bare_pod_stays_until_its_scheduler_repeats_that(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await ungated(home, live.pod("p"))
        await home.refuse("p")
        await home.create(live.pod("next"))
        await asyncio.sleep(800)
        assert set(await home.claims()) == {"p"}
        await home.refuse("p")
        await asyncio.sleep(10)
        assert set(await home.claims()) == {"next"}


@pytest.mark.parametrize(("refused", "left"), [("p", {"p", "q"}), ("pq", {"next"})])
@clocks.virtual
async def test_refused_bare_pods_leave_only_for_a_gang_that_then_fits(
    tmp_path: Path, refused: str, left: set[str]
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.create(live.pod("q", claim="four"))
        await ungated(home, live.pod("p", claim="four"))
        await home.create(live.pod("next"))
        for _ in range(4):
            for name in set(refused) & set(await home.pods()):
                await home.refuse(name)
            await asyncio.sleep(200)
        assert set(await home.claims()) == left


@pytest.mark.parametrize("nominated", [False, True], ids=["scheduler is away", "victims end"])
@clocks.virtual
async def test_a_pinned_bare_pod_that_only_waits_stays(tmp_path: Path, nominated: bool) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        pod = await ungated(home, live.pod("p"))
        if nominated:
            large = {"name": "c", "image": "i", "resources": {"requests": {"cpu": "1000"}}}
            spec = {"nodeName": pods.read(pod).pinned, "containers": [large]}
            await home.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "victim"}, "spec": spec})
            await fail_binding(home, nominatedNodeName=pods.read(pod).pinned)
        await home.create(live.pod("next"))
        await asyncio.sleep(800)
        assert "p" in await home.pods()


@clocks.virtual
async def test_the_volume_is_named_that_keeps_a_pod_without_a_pin_on_its_node(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await own_devices(home)
        storage = {"metadata": {"name": "s"}, "provisioner": "disks", "volumeBindingMode": "WaitForFirstConsumer"}
        await home.api.create("/apis/storage.k8s.io/v1/storageclasses", storage)
        volumes = paths.of("v1", "persistentvolumeclaims", "default")
        await home.api.create(volumes, {"metadata": {"name": "data"}, "spec": {"storageClassName": "s"}})
        pod = live.pod("p")
        pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        await ungated(home, pod)
        first = await node_after(home, 0)
        selected = {"volume.kubernetes.io/selected-node": first}
        await home.api.patch(f"{volumes}/data", {"metadata": {"annotations": selected}})
        await fail_binding(home)
        [claim], _ = await home.api.list(CLAIMS)
        await home.api.patch(f"{CLAIMS}/{claim['metadata']['name']}/status", {"status": {"reservedFor": None}})
        assert await node_after(home, 400) == first
        [late] = [note for note in (await told(home, "p")).split(" | ") if "not bound after" in note]
        assert "PersistentVolumeClaim default/data" in late


@pytest.mark.parametrize("why", ["more important", "slow volume"])
@clocks.virtual
async def test_a_pinned_bare_pod_that_was_refused_may_have_a_right_to_stay(tmp_path: Path, why: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        storage = {"metadata": {"name": "s"}, "provisioner": "disks", "volumeBindingMode": "WaitForFirstConsumer"}
        await home.api.create("/apis/storage.k8s.io/v1/storageclasses", storage)
        volumes = paths.of("v1", "persistentvolumeclaims", "default")
        await home.api.create(volumes, {"metadata": {"name": "data"}, "spec": {"storageClassName": "s"}})
        pod, mounted = live.pod("p"), [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        pod["spec"] |= {"volumes": mounted} if why == "slow volume" else {"priority": 10}
        selected = {"volume.kubernetes.io/selected-node": pods.read(await ungated(home, pod)).pinned}
        await home.api.patch(f"{volumes}/data", {"metadata": {"annotations": selected}})
        await fail_binding(home)
        await home.create(live.pod("next"))
        await asyncio.sleep(900)
        assert "p" in await home.pods()
        await asyncio.sleep(500)
        await fail_binding(home)
        await asyncio.sleep(10)
        assert ("p" in await home.pods()) == (why == "more important")


async def replace_claim(home: live.Cluster) -> None:
    """Delete the claim by force; its controller makes another one."""
    [claim], _ = await home.api.list(CLAIMS)
    await home.api.patch(f"{CLAIMS}/{claim['metadata']['name']}", {"metadata": {"finalizers": None}})
    await home.api.delete(f"{CLAIMS}/{claim['metadata']['name']}")


@clocks.virtual
async def test_a_pod_without_a_pin_gets_devices_for_a_claim_that_was_replaced(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await own_devices(home)
        await ungated(home, live.pod("p"))
        await replace_claim(home)
        assert await node_after(home, 30)


@pytest.mark.parametrize("leader", ["same", "next"])
@pytest.mark.parametrize("gang", ["", "g"])
@clocks.virtual
async def test_a_pod_that_is_bound_while_its_claim_is_replaced_leaves(tmp_path: Path, gang: str, leader: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        pod = await ungated(home, live.pod("p", gang, 1))
        await replace_claim(home)
        await cluster_pods.bind(home, "p", pods.read(pod).pinned)
        await asyncio.sleep(30)
        assert "has a claim without devices" in await told(home, "p")
        if leader == "next":
            await home.stop()
            await home.start()
        await asyncio.sleep(330)
        assert all("deletionTimestamp" in each["metadata"] for each in (await home.pods()).values())
        assert "The pod is deleted" in await told(home, "p")


@clocks.virtual
async def test_a_failed_binding_that_is_asked_about_calls_no_autoscaler(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await ungated(home, live.pod("p"))
        await fail_binding(home)
        await home.create(live.pod("next"))
        await asyncio.sleep(800)
        [condition] = (await home.pods())["p"]["status"]["conditions"]
        assert "to try again" in condition["message"]
        assert condition["reason"] == "SchedulerError"
