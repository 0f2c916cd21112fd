"""What a gang that waits is told is true now, and names who or what is in its way."""

from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle import overdue_pods, patience
from scheduler.controller.messages import operator_advice, overdue_messages, refusal_messages, wording
from scheduler.core.gang import effects, events
from scheduler.core.gang.diagnosis import diagnoses
from scheduler.core.model import gangs, names, node_constraints, reasons, requests
from scheduler.inputs.cluster import caches
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import leader_worker_sets
from scheduler.programs.service.loop import capacity_offers
from tests.inputs.node_rules import growth
from tests.patience import until
from tests.support import live, small_core
from tests.support.statuses import notes

PODS = "/api/v1/namespaces/default/pods"


@pytest.fixture
async def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[live.Cluster]:
    monkeypatch.setattr(capacity_offers, "AGAIN_S", 0.1)
    async with live.cluster(tmp_path, "hgx-h100=1") as cluster:
        yield cluster


async def told(home: live.Cluster, pod: str, *words: str) -> str:
    """Wait until a lone pod is told some words; return all that it is told."""

    async def ask() -> str:
        gang = home.scheduler.loop.tracked.get(f"default/pod-{pod}")  # type: ignore[union-attr]
        said = gang.status.message if gang is not None else ""
        return said if all(word in said for word in words) else ""

    answer: str = await home.until(ask)
    return answer


async def test_the_holder_of_the_only_gpu_that_suits_is_named(home: live.Cluster) -> None:
    [node] = (await home.api.list("/api/v1/nodes"))[0]
    name = node["metadata"]["name"]
    selector: dict[str, Any] = {"cel": {"expression": f'device.attributes["gpu.muster.dev"].uuid == "GPU-{name}-3"'}}
    await home.create(live.template("third", 1, selectors=[selector]))
    await home.start()
    await home.create(live.pod("first", claim="third"))
    await home.bound("first")
    await home.create(live.pod("second", claim="third"))
    await told(home, "second", "only 1 of 8 GPUs matches its request", f"of {name}, which pod default/first holds")


@pytest.mark.parametrize("nodes", [2, 5])
async def test_the_gpus_of_a_deleted_node_are_not_counted_among_those_that_suit(tmp_path: Path, nodes: int) -> None:
    async with live.cluster(tmp_path, f"hgx-h100={nodes}") as home:
        first, *others = (node["metadata"]["name"] for node in (await home.api.list("/api/v1/nodes"))[0])
        selector = {"cel": {"expression": 'device.attributes["gpu.muster.dev"].index == 3'}}
        await home.create(live.template("third", 1, selectors=[selector]))
        await home.start()
        for name in others:
            await home.api.delete(f"/api/v1/nodes/{name}")
        await until(lambda: len(home.scheduler.loop.cache.live.deleted_node_names()) == len(others))  # type: ignore[union-attr]
        await home.create(live.pod("first", claim="third"))
        await home.bound("first")
        await home.create(live.pod("second", claim="third"))
        assert f"only 1 of 8 GPUs matches its request: gpu-3 of {first}" in await told(home, "second", "lacks 1 GPU")


async def test_the_gpus_of_a_first_alternative_are_not_called_the_only_ones(home: live.Cluster) -> None:
    third, fourth = ({"cel": {"expression": f'device.attributes["gpu.muster.dev"].index == {at}'}} for at in (3, 4))
    either = live.template("either", 1)
    [request] = either["spec"]["spec"]["devices"]["requests"]
    exact = request.pop("exactly")
    request["firstAvailable"] = [
        exact | {"name": "a", "selectors": [third]},
        exact | {"name": "b", "selectors": [fourth]},
    ]
    await home.create(either)
    await home.start()
    await home.create(live.pod("first", claim="either"), live.pod("second", claim="either"))
    await home.bound("first", "second")
    await home.create(live.pod("third", claim="either"))
    assert "only 1 of 8" not in await told(home, "third", "InsufficientGPUs")


async def test_all_who_share_the_only_gpu_that_suits_are_counted(home: live.Cluster) -> None:
    selector = {"cel": {"expression": 'device.attributes["gpu.muster.dev"].index == 3'}}
    await home.create(live.template("half", 1, selectors=[selector], capacity={"requests": {"milli": "500"}}))
    await home.start()
    await home.create(live.pod("first", claim="half"), live.pod("second", claim="half"))
    await home.bound("first", "second")
    await home.create(live.pod("third", claim="half"))
    await told(home, "third", "which pod default/first shares with 1 other")


async def test_a_claim_for_memory_alone_is_told_that_it_takes_a_whole_gpu(home: live.Cluster) -> None:
    await home.create(live.template("memory", 1, capacity={"requests": {"memory": "2Gi"}}))
    await home.create(live.template("share", 1, capacity={"requests": {"memory": "2Gi", "milli": "1"}}))
    await home.start()
    await home.create(live.pod("share", claim="share"))
    await home.bound("share")
    await home.create(live.pod("whole", claim="memory"))

    async def advice() -> dict[str, str]:
        listed, _ = await home.api.list("/apis/events.k8s.io/v1/namespaces/default/events")
        return {e["regarding"]["name"]: e["note"] for e in listed if e["reason"] == "WholeGPUAsked"}

    said = await home.until(advice)
    assert said.keys() == {"whole"} and 'add milli: "1"' in said["whole"]


async def test_a_share_of_memory_that_waits_is_told_that_it_is_rounded_up(home: live.Cluster) -> None:
    selector = {"cel": {"expression": 'device.attributes["gpu.muster.dev"].index == 3'}}
    share = {"requests": {"memory": "60Gi", "milli": "1"}}
    await home.create(live.template("most", 1, selectors=[selector], capacity=share))
    await home.start()
    await home.create(live.pod("first", claim="most"))
    await home.bound("first")
    await home.create(live.pod("second", claim="most"))
    await told(home, "second", "a share of 60Gi is rounded up to whole thousandths")


async def test_pods_that_do_not_end_are_named_with_the_way_out(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(overdue_pods, "LATE_S", -1000.0)
    await home.start()
    await home.create(live.pod("stays"))
    node = (await home.bound("stays"))["stays"]
    await home.create(live.pod("waits"))
    assert "stays" not in await told(home, "waits", "lacks 8 GPUs")
    await home.api.delete(f"{PODS}/stays", grace_s=900)
    await told(home, "waits", "pod default/stays should have terminated", "devices: check its containers")
    away = {"conditions": [{"type": "Ready", "status": "Unknown"}]}
    await home.api.patch(f"/api/v1/nodes/{node}/status", {"status": away})
    await told(home, "waits", f"node {node} is not ready")
    further = " ".join(home.further_causes("pod-waits"))
    for words in (f"node {node} is unreachable", overdue_messages.OUT_OF_SERVICE):
        assert words in further


async def test_a_tenant_reads_the_quota_of_now(home: live.Cluster) -> None:
    await home.add_tenant("default", 2)
    await home.start()
    await home.create(live.pod("runs", claim="two"))
    await home.bound("runs")
    await home.create(live.pod("waits", claim="one"))
    await told(home, "waits", "using 2 of at most 2 GPU")
    lowered = {"spec": {"quotas": [{"nominal": 1, "borrowingLimit": 0}]}}
    await home.api.patch(paths.of(names.API_VERSION, "tenants", name="default"), lowered)
    await told(home, "waits", "using 2 of at most 1 GPU")


@pytest.mark.parametrize(
    ("claim", "word"), [("ten", "PodLargerThanNode"), ("four", "InsufficientGPUs"), ("typo", "typo")]
)
async def test_a_corrected_deployment_that_has_not_started_is_told_the_way_out(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, claim: str, word: str
) -> None:
    """The Deployment keeps the old pods until the first new one runs, and that one is no gang without them."""
    monkeypatch.setattr(patience, "BEHIND_S", 0.1)
    # The embedded server has no ReplicaSets, and deletes pods whose owner's UID it does not know.
    uid = (await home.api.get("/api/v1/namespaces/default"))["metadata"]["uid"]

    async def create(name: str, template: str, revision: str) -> None:
        pod = live.pod(name, "web", 2, template)
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"web-{revision}", "uid": uid}
        pod["metadata"] |= {
            "labels": {well_known.TEMPLATE_HASH: revision},
            "ownerReferences": [owner | {"controller": True}],
        }
        await home.create(pod)

    async def said(words: str) -> str:
        async def ask() -> str:
            gang = home.scheduler.loop.tracked.get("default/gang-web")  # type: ignore[union-attr]
            return gang.status.message if gang is not None and words in gang.status.message else ""

        return str(await home.until(ask))

    await home.create(live.template("ten", 10))
    await home.start()
    await home.create(live.pod("other", claim="four"))
    await home.bound("other")
    for name in "ab":
        await create(name, claim, "old")
    assert "ReplicaSet" not in await said(word)
    await create("c", "one", "new")
    text = await said("older ReplicaSet")
    assert word in text and "Deployment default/web" in text and text.count("delete the older ReplicaSet") == 1


async def test_more_nodes_that_do_not_suit_are_no_event(home: live.Cluster) -> None:
    pod = live.pod("picky", "g", 1)
    pod["spec"]["nodeSelector"] = {"example.com/pool": "none"}
    await home.start()
    await home.create(pod)
    await home.until(lambda: notes(home, "picky"))
    await growth.grow(home)

    async def counted() -> bool:
        return "none of 2 nodes" in str(await home.placement("gang-g"))

    await home.until(counted)
    await home.create(live.pod("later"))
    await home.until(lambda: notes(home, "later"))  # Events are written in their order
    assert len(await notes(home, "picky")) == 1


def test_a_gang_for_which_others_leave_at_once_is_told_of_no_domain_that_it_may_not_use() -> None:
    machine, wide = small_core.core(preempt=True), small_core.gang("wide", 2, 4, required="rack")
    chosen = node_constraints.Requirement(
        node_constraints.NODE_NAME_FIELD, "In", tuple(small_core.NAMES[3:5]), field=True
    )
    role = replace(
        wide.roles[0], request=replace(wide.roles[0].request, nodes=node_constraints.NodeConstraints((chosen,)))
    )
    machine.handle(events.GangSubmitted(replace(wide, roles=(role,))), 0)
    urgent = events.GangSubmitted(replace(wide, name="urgent", roles=(role,), priority=5))
    waits = diagnoses.refine_rejection_in_effect(machine, machine.handle(urgent, 1)[0], urgent)
    assert isinstance(waits, effects.Wait) and "b0/r0" not in refusal_messages.summary(waits.rejection)


@pytest.mark.parametrize(
    ("waits", "revision", "node", "named"),
    [("10", "old", "n0", True), ("10", "new", "n0", False), ("10", "old", "", False), ("1", "old", "n0", False)],
)
def test_an_updated_replica_names_the_older_ones(waits: str, revision: str, node: str, named: bool) -> None:
    def pod(group: str, revision: str, node: str) -> pods.Pod:
        labels = {
            leader_worker_sets.NAME: "w",
            leader_worker_sets.GROUP_INDEX: group,
            leader_worker_sets.REVISION: revision,
        }
        return pods.Pod("ml", f"w-{group}", group, "1", labels, {}, node=node, claims=(pods.ClaimRef("gpu"),))

    cache, own = caches.ClusterCache(cast("Any", None)), pod(waits, "new", "")
    for each in (pod("2", revision, node), own):
        cache.store["pods"]["ml", each.name] = each  # type: ignore[index]
    workload = SimpleNamespace(
        identity=leader_worker_sets.replica("ml", "w", waits), members=[SimpleNamespace(pod=own)]
    )
    workload.gang = gangs.Gang("ml/w", (gangs.Role("worker", 1, requests.PodRequest(gpus=1)),))
    refusal, machine = (
        reasons.Rejection("ml/w", reasons.Reason.GPUS),
        SimpleNamespace(with_current_quota_charge=lambda gang: gang),
    )
    wait = SimpleNamespace(cache=cache, workload=workload, refusal=refusal, machine=machine)
    assert ("scale the set down" in wording.describe(operator_advice.older_replicas(cast("Any", wait)))) is named
