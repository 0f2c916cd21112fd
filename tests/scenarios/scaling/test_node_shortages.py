"""Autoscalers see the pods of a gang that more nodes would let start, and no others."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import paths
from scheduler.controller.lifecycle import node_shortages
from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.controller.writer import pod_writer
from scheduler.core.model import names
from tests.support import live
from tests.testbed.fleet import nodes, presets


@pytest.fixture(params=["hgx-h100=2", ""], ids=["full", "scaled-to-zero"])
async def home(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(node_shortages, "SHOW_S", 0.2)
    async with live.cluster(tmp_path, request.param) as cluster:
        yield cluster


def is_unschedulable(pod: dict[str, Any]) -> bool:
    """Return whether cluster-autoscaler and Karpenter make nodes for a pod."""
    conditions = pod["status"].get("conditions") or ()
    return any(
        condition["type"] == "PodScheduled"
        and condition["status"] == "False"
        and condition.get("reason") == "Unschedulable"
        for condition in conditions
    )


async def test_a_gang_that_lacks_nodes_is_unschedulable_and_keeps_its_gate(home: live.Cluster) -> None:
    await home.start()
    await home.create(*(live.pod(f"w-{i}", "train", 3) for i in range(3)))

    async def shown() -> bool:
        return all(map(is_unschedulable, (await home.pods()).values()))

    await home.until(shown)
    for pod in (await home.pods()).values():
        assert {"name": names.GATE} in pod["spec"]["schedulingGates"]
        assert pod["status"]["conditions"][0]["message"].removeprefix(scheduler_signs.NO_NODES), "what is missing"


async def test_a_busy_api_server_learns_of_the_shortage_later(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    refused = live.busy(monkeypatch, pod_writer.PodWriter, "set_scheduled", 4)
    await test_a_gang_that_lacks_nodes_is_unschedulable_and_keeps_its_gate(home)
    assert len(refused) == 4


async def test_pods_show_why_they_wait_now(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("scheduler.controller.lifecycle.wait_conditions.RENEW_S", 0.2)
    monkeypatch.setattr(node_shortages, "SHOW_S", 0.2)
    async with live.cluster(tmp_path, "") as home:
        await home.start()
        picky, unclear = live.pod("picky"), live.pod("unclear", claim="parts")
        picky["spec"]["nodeSelector"] = {"pool": "research"}
        any_kind = live.device_class("any.muster.dev")
        any_kind["spec"]["selectors"][0]["cel"]["expression"] = 'device.driver == "gpu.muster.dev"'
        await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), any_kind)
        await home.create(live.template("parts", 1, "any.muster.dev"), picky, unclear)

        def shows(name: str, what: str) -> Callable[[], Awaitable[bool]]:
            async def shown() -> bool:
                pod = (await home.pods())[name]
                return any(what in condition.get("message", "") for condition in pod["status"].get("conditions") or ())

            return shown

        await home.until(shows("picky", "no node publishes such devices"))
        await home.until(shows("unclear", "no node publishes such devices"))
        await live.furnish(home.api, nodes.bodies(presets.read("hgx-h100=1"), 37))
        await home.until(shows("picky", "pool"))
        await home.until(shows("unclear", "types gpu and nic"))  # no node helps such a claim
        assert [each["reason"] for each in (await home.pods())["unclear"]["status"]["conditions"]] == [
            "SchedulingGated"
        ]


async def test_gangs_that_no_node_would_help_ask_for_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_shortages, "SHOW_S", 0.2)

    def pod(name: str, gang: str, size: int, tenant: str) -> dict[str, Any]:
        made = live.pod(name, gang, size)
        made["metadata"]["labels"] = {names.TENANT: tenant}
        return made

    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.add_tenant("research", 8)
        await home.add_tenant("serving", 64)
        await home.start()
        await home.create(pod("runs", "runs", 1, "research"))
        await home.bound("runs")
        alone = [pod(f"a-{i}", "alone", 2, "serving") for i in range(2)]
        for one_node in alone:
            one_node["metadata"]["annotations"][names.REQUIRED_LEVEL] = "node"
        await home.create(
            *alone, pod("over", "over", 1, "research"), *(pod(f"w-{i}", "large", 3, "serving") for i in range(3))
        )

        async def shown() -> bool:
            return is_unschedulable((await home.pods())["w-0"])

        await home.until(shown)
        pods = await home.pods()
        assert not any(is_unschedulable(pods[name]) for name in ("over", "a-0", "a-1"))
