"""The suite for DRA drivers passes a good one, and finds each fault that is planted."""

import asyncio
import tempfile
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from dra_driver.commands import conformance
from dra_driver.conformance import claim_makers, trials
from scheduler.common.apiserver import client
from tests.driver import victim, zygote
from tests.driver.conformance import small_drivers
from tests.driver.on_nodes import live
from tests.testbed import embedded

FAULTS = {
    "other versions": "registers_again",
    "half a pool": "publishes_whole_pools",
    "wrong device": "prepares_what_is_allocated",
    "no files": "makes_cdi_devices",
    "once only": "answers_alike_twice",
    "lost files": "restores_lost_cdi_files",
    "all or nothing": "judges_claims_one_by_one",
    "any uid": "refuses_another_uid",
    "no allocation": "refuses_without_allocation",
    "two owners": "keeps_a_device_for_one_claim",
    "no empty calls": "answers_empty_calls",
    "files stay": "gives_back_twice",
    "strict": "gives_back_what_is_unknown",
    "forgets": "remembers_over_restarts",
}


def settings(driver: str, node: str, config: Path, folders: tuple[Path, Path], restart: str) -> conformance.Settings:
    registry, cdi = folders
    return conformance.Settings(driver, node, "default", "any", config, registry, (cdi,), restart)


@pytest.mark.parametrize("fault", ["", *FAULTS])
async def test_each_planted_fault_is_found(short_folder: Path, fault: str) -> None:
    async with embedded.Server("1.37", frozenset()) as server:
        config = server.kubeconfig(short_folder / "kubeconfig")
        async with (
            await client.Client.connect(config) as api,
            small_drivers.serving(api, short_folder, *([fault] if fault else [])) as driver,
        ):
            asked = settings(
                small_drivers.NAME,
                small_drivers.NODE,
                config,
                (driver.registry, driver.cdi),
                f"touch {short_folder / small_drivers.RESTARTED}",
            )
            results = await conformance.tried(asked)
            claims, _ = await api.list("/apis/resource.k8s.io/v1/resourceclaims")
    failed = {trial.name for trial in results if trial.verdict == "failed"}
    assert failed >= {FAULTS[fault]} if fault else not failed, results
    assert [trial for trial in results if trial.verdict == "skipped"] == []
    assert claims == [], "everything is taken away again"
    report = ElementTree.fromstring(trials.junit("x", results))
    assert (int(report.attrib["tests"]), int(report.attrib["failures"])) == (len(results), len(failed))


class Contended(client.Client):
    """Somebody else writes to each claim right after it was read for the first time."""

    read: set[str] = set()

    async def get(self, path: str, **params: str) -> Any:
        answer = await super().get(path, **params)
        if path not in self.read:
            self.read.add(path)
            await self.patch(path, {"metadata": {"annotations": {"written": "meanwhile"}}})
        return answer


async def test_a_driver_may_write_to_its_claims_while_they_are_taken_away(tmp_path: Path) -> None:
    async with (
        embedded.Server("1.37", frozenset()) as server,
        await Contended.connect(server.kubeconfig(tmp_path / "kubeconfig")) as api,
    ):
        maker = claim_makers.ClaimMaker(api, "default", live.DRIVER, "any")
        await maker.begin()
        claim = await maker.make(claim_makers.Device("node-a", "gpu-0"))
        api.read.clear()
        await maker.remove(claim)
        assert (await api.list("/apis/resource.k8s.io/v1/resourceclaims"))[0] == []


async def is_published(api: client.Client) -> bool:
    slices = await claim_makers.published(api, live.DRIVER, victim.NODE)
    return bool(slices) and len(slices) == slices[0]["pool"]["resourceSliceCount"]


async def test_muster_s_own_driver_keeps_all_rules() -> None:
    # the path of a socket has at most 107 bytes
    with zygote.Zygote() as home, tempfile.TemporaryDirectory(prefix="muster-") as short:
        async with victim.serving(Path(short)) as server:
            with victim.victim(Path(short) / "d", server.kubeconfig, home) as driver:
                assert await driver.come_up()
                node = driver.node
                registry = node.root / "plugins_registry"
                async with asyncio.timeout(victim.UP_S):
                    while not await is_published(server.api):
                        await asyncio.sleep(0.05)
                results = await conformance.tried(
                    settings(live.DRIVER, victim.NODE, server.kubeconfig, (registry, node.cdi), "")
                )
    assert [trial for trial in results if trial.verdict == "failed"] == []
    assert len([trial for trial in results if trial.verdict == "passed"]) >= 14
