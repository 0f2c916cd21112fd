"""What-if, Kueue's admission check and the planner agree about pods that request cards."""

import asyncio
from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model.resource_slices import node_slices
from tests.scenarios.agreement import cases, verdicts
from tests.scenarios.device_sources import sources
from tests.scenarios.device_sources.sources import FPGA, H100
from tests.support import clocks, live
from tests.support.cluster_nodes import SLICES, nodes

RESOURCE = "example.com/card"


@pytest.mark.parametrize("by_resource", [False, True], ids=["claim", "extended resource"])
@pytest.mark.parametrize("pods", [2, 3])
def test_two_pods_fit_on_a_card_alone_and_a_card_beside_gpus(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pods: int, by_resource: bool
) -> None:
    template = cases.template("train", "" if by_resource else "card")
    if by_resource:
        template["spec"]["containers"][0]["resources"]["limits"] = {RESOURCE: "1"}

    async def play() -> None:
        async with verdicts.built(cases.Case("Job", {"main": (pods, template)}), tmp_path) as site:
            home = site.home
            await home.stop()
            hosts, (slices, _) = await nodes(home), await home.api.list(SLICES)
            for name, products in zip(hosts, (["MI300X"], [H100, FPGA]), strict=False):
                for item in (each for each in slices if each["spec"]["nodeName"] == name):
                    await home.api.delete(f"{SLICES}/{item['metadata']['name']}")
                for item in node_slices.encode_node_as_slices(sources.machine(name, products)):
                    await home.api.create(SLICES, item)
            of_cards = live.device_class(sources.CARDS, "accelerator")
            of_cards["spec"]["extendedResourceName"] = RESOURCE
            await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), of_cards)
            await home.create(live.template("card", 1, sources.CARDS))
            await home.manage()
            await home.start(port=site.asker.port)
            await asyncio.sleep(1)
            said = [await site.whatif(), await site.check()]
            await site.delete_job()
            said += [] if by_resource else [await site.planner()]  # No webhook creates the claims here.
            assert {each.starts for each in said} == {pods == 2}, said

    clocks.run(play(), monkeypatch)
