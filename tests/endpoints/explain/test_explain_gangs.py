"""Answers about gangs that are not whole, run unseen, or have ended, and about pods without a place."""

from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from tests.endpoints.explain import questions
from tests.support import live

PODS = paths.of("v1", "pods", "default")
SLICES = paths.of(paths.RESOURCE, "resourceslices")


def line(asker: questions.Asker, name: str, **wanted: object) -> Callable[[], Awaitable[dict[str, Any] | None]]:
    """Return what asks for a gang in the list until it is as wanted."""

    async def ask() -> dict[str, Any] | None:
        listed = (await asker.ask("/explain/gangs"))["gangs"]
        return next((gang for gang in listed if gang["name"] == name and wanted.items() <= gang.items()), None)

    return ask


async def test_pods_are_counted_before_it_is_known_what_a_gang_asks_for(
    home: live.Cluster, asker: questions.Asker
) -> None:
    await home.create(*(live.pod(f"short-{i}", "short", 3) for i in range(2)))
    await home.create(*(live.pod(f"bare-{i}", "bare", 2, claim="nowhere") for i in range(2)))
    await home.until(line(asker, "gang-short", state="Incomplete", pods=2, wanted=3))
    await home.until(line(asker, "gang-bare", pods=2, wanted=2))


async def test_gpus_are_those_of_the_pods_that_are_there(home: live.Cluster, asker: questions.Asker) -> None:
    await home.create(*(live.pod(f"w-{i}", "train", 3) for i in range(3)))
    await home.bound("w-0", "w-1", "w-2")
    await home.until(line(asker, "gang-train", state="Running", pods=3, gpus=24))
    await home.api.delete(f"{PODS}/w-1", grace_s=0)
    await home.until(line(asker, "gang-train", state="Running", pods=2, gpus=16))


async def test_a_pod_that_contradicts_its_running_gang_has_no_place_and_hears_why(
    home: live.Cluster, asker: questions.Asker
) -> None:
    await home.create(*(live.pod(f"w-{i}", "train", 2) for i in range(2)))
    await home.bound("w-0", "w-1")
    await home.create(live.pod("w-2", "train", 2, rank="7"))
    await home.until(line(asker, "gang-train", state="Running", pods=3, wanted=3))
    text = (await asker.ask("/explain/pods/default/w-2"))["text"]
    assert "muster.dev/rank" in text and "devices" not in text


async def test_a_gang_that_has_ended_is_explained_by_what_was_decided(
    home: live.Cluster, asker: questions.Asker
) -> None:
    await home.create(*(live.pod(f"w-{i}", "train", 2) for i in range(2)))
    await home.bound("w-0", "w-1")
    for name in ("w-0", "w-1"):
        await home.api.delete(f"{PODS}/{name}", grace_s=0)

    async def has_ended() -> bool:
        return not (await asker.ask("/explain/gangs"))["gangs"]

    await home.until(has_ended)
    for name in ("gang-train", "train"):
        explained = await asker.ask(f"/explain/gangs/default/gang/{name}")
        assert (explained["gang"]["state"], explained["gang"]["pods"], explained["gang"]["wanted"]) == ("Ended", 0, 2)
        assert [entry["what"] for entry in explained["history"]][:2] == ["Start", "Released"]
        assert explained["roles"][0]["count"] == 2
    assert "no such gang" in (await asker.ask("/explain/gangs/default/gang/other", status=404))["detail"]


async def test_a_job_of_an_unmanaged_namespace_gets_the_label_as_its_remedy(
    home: live.Cluster, asker: questions.Asker
) -> None:
    async def detail(namespace: str) -> str:
        return (await asker.ask(f"/explain/gangs/{namespace}/gang/train", status=404))["detail"]

    async def is_managed() -> bool:
        return (await detail("given")).endswith("Workloads in this namespace: none")

    for name, labels in (("plain", {}), ("given", {"muster.dev/managed": "true"})):
        await home.api.create("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
    await home.until(is_managed)
    assert (await detail("plain")).endswith("label the namespace with muster.dev/managed=true")


async def test_a_gang_runs_while_its_node_publishes_no_devices(home: live.Cluster, asker: questions.Asker) -> None:
    await home.create(*(live.pod(f"w-{i}", "train", 2) for i in range(2)))
    nodes = await home.bound("w-0", "w-1")
    await home.stop()
    for item in (await home.api.list(SLICES))[0]:
        if item["spec"]["nodeName"] == nodes["w-0"]:
            await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
    await home.start(port=asker.port)
    await home.until(line(asker, "gang-train", state="Running", pods=2, nodes=2))
    explained = await asker.ask("/explain/gangs/default/gang/train")
    assert explained["refusal"] is None and not explained["passedOver"]


async def test_the_top_names_the_nodes_that_are_left_out(home: live.Cluster, asker: questions.Asker) -> None:
    part, *_ = (await home.api.list(SLICES))[0]
    spec = part["spec"] | {"nodeName": "new"}
    await home.api.create("/api/v1/nodes", {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "new"}})
    await home.api.create(SLICES, part | {"metadata": {"name": "copy"}, "spec": spec})

    async def left_out() -> list[dict[str, str]]:
        return (await asker.ask("/explain/top"))["leftOut"]

    nodes = await home.until(left_out)
    assert any(each["node"] == "new" and "a pool must be named after its node" in each["why"] for each in nodes)


@pytest.mark.parametrize("tolerant", [True, False])
@pytest.mark.parametrize("beside", [True, False], ids=["beside-own-devices", "alone"])
async def test_admin_access_needs_a_toleration_of_the_ownership_taint(
    home: live.Cluster, asker: questions.Asker, tolerant: bool, beside: bool
) -> None:
    """kube-scheduler respects device taints for admin access too, and binds the pod nowhere."""
    taint = {"key": "muster.dev/owned", "effect": "NoSchedule"}
    rule = {"apiVersion": paths.RESOURCE, "kind": "DeviceTaintRule", "metadata": {"name": "owned"}}
    rule["spec"] = {"deviceSelector": {"driver": "gpu.muster.dev"}, "taint": taint}
    await home.api.create(paths.of(paths.RESOURCE, "devicetaintrules"), rule)
    admin: dict[str, Any] = {"adminAccess": True}
    if tolerant:
        admin["tolerations"] = [{"key": "muster.dev/owned", "operator": "Exists"}]
    await home.create(live.template("watch", 1, **admin))
    pod = live.pod("monitor", claim="watch", gated=beside)
    pod["spec"]["schedulerName"] = "nobody"
    if beside:
        pod["spec"]["resourceClaims"].append({"name": "own", "resourceClaimTemplateName": "one"})
    await home.create(pod)

    async def text() -> str:
        answer = str((await asker.ask("/explain/pods/default/monitor"))["text"])
        return answer if ("has chosen node" if tolerant and beside else "admin") in answer else ""

    assert ("tolerations: [{key: muster.dev/owned, operator: Exists}]" in await home.until(text)) is not tolerant
    if tolerant:
        return

    async def warned() -> bool:
        events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
        return any("adminAccess has no effect" in event["note"] for event in events)

    await home.until(warned)


async def test_pods_that_share_a_claim_are_all_counted(home: live.Cluster, asker: questions.Asker) -> None:
    claim = live.template("common", 1)
    await home.create(claim | {"kind": "ResourceClaim", "spec": claim["spec"]["spec"]})
    for pod in (live.pod(f"w-{i}", "pair", 2) for i in range(2)):
        pod["spec"]["resourceClaims"] = [{"name": "devices", "resourceClaimName": "common"}]
        await home.create(pod)
    await home.until(line(asker, "gang-pair", state="Running", pods=2, wanted=2, gpus=1))
