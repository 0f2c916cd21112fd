"""An IMEX channel counts as working only while the host's daemon does, and no two namespaces share one."""

import asyncio
import contextlib
import re
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver import config
from dra_driver.claim_lifecycle import claim_owner, imex_channels
from dra_driver.claims import preparation
from dra_driver.commands.diagnosis import nvidia
from dra_driver.device_sharing import imex_daemons
from scheduler.common.apiserver import client
from scheduler.core.model import names
from tests.driver import host, objects
from tests.testbed import embedded

TRAY = host.machine("gb200-nvl72")
DAEMONS = pytest.mark.parametrize(
    ("process", "answer", "problem"),
    [
        ("nvidia-imex-ctl", "", "is not running"),
        ("nvidia-imex", "", ""),
        ("nvidia-imex", "echo READY", ""),
        ("nvidia-imex", "echo NOT_READY", "is not ready"),
        ("nvidia-imex", "exit 1", "does not answer"),
    ],
)


@pytest.fixture
def root(tmp_path: Path, process: str, answer: str) -> Path:
    host.lay_out(tmp_path, TRAY)
    host.with_files(tmp_path, {"proc/devices": "511 nvidia-caps-imex-channels\n", "proc/7/comm": f"{process}\n"})
    if answer:
        host.with_files(tmp_path, {imex_daemons.SOCKET: "", "usr/bin/nvidia-imex-ctl": f"#!/bin/sh\n{answer}\n"})
        (tmp_path / "usr/bin/nvidia-imex-ctl").chmod(0o755)
    return tmp_path


@DAEMONS
async def test_only_a_gang_that_spans_nodes_needs_the_daemon(root: Path, problem: str) -> None:
    api, warnings = host.Claims(), []
    owner = claim_owner.ClaimOwner(replace(host.parts(root, TRAY, api), warn=lambda reason, _: warnings.append(reason)))
    single = api.add(objects.claim(1, "gpu-0"))
    await owner.prepare(single, await owner.fetch_claim(single))
    assert ("nvidia-imex" in await owner.check_for_missing_programs(TRAY)) == bool(problem)
    assert warnings == ["ImexNotReady"] * bool(problem)
    place = {names.GANG: "train", names.PLANNED_RANK: "0", names.PLANNED_SIZE: "2"}
    local = api.add(objects.claim(3, "gpu-2", annotations=place | {names.SINGLE_NODE: "true"}))
    await owner.prepare(local, await owner.fetch_claim(local))
    member = api.add(objects.claim(2, "gpu-1", annotations=place))
    with pytest.raises(preparation.DeviceError, match=problem) if problem else contextlib.nullcontext():
        await owner.prepare(member, await owner.fetch_claim(member))
    await owner.close()


@pytest.mark.parametrize("gives", [True, False])
async def test_the_scheduler_is_told_if_the_driver_gives_no_channel(tmp_path: Path, gives: bool) -> None:
    host.lay_out(tmp_path, TRAY)
    parts = host.parts(tmp_path, TRAY, host.Claims())
    owner = claim_owner.ClaimOwner(replace(parts, container=replace(parts.container, gives_imex_channel=lambda: gives)))
    assert ("imex-channel" in await owner.check_for_missing_programs(TRAY)) != gives
    assert "imex-channel" not in await owner.check_for_missing_programs(host.machine())
    await owner.close()


@DAEMONS
def test_the_doctor_asks_the_daemon(root: Path, problem: str) -> None:
    settings = config.Config(node_name="node-a", root=root, host_root=str(root), plugins=root / "plugins")
    (finding,) = (each for each in nvidia.gpu_driver(settings, TRAY, "") if each.what == "imex")
    assert finding.verdict.value == ("fail" if problem else "ok") and problem in finding.found


@pytest.fixture
async def api(tmp_path: Path):
    async with embedded.Server() as server, await client.Client.connect(server.kubeconfig(tmp_path / "config")) as api:
        for name in "abcde":
            await api.create("/api/v1/namespaces", {"metadata": {"name": name}})
        yield api


async def channels_on_node(root: Path, api: client.Client, namespaces: str) -> dict[str, list[int]]:
    """Prepare a GPU for each namespace on a tray with channels 0 to 4, and return the channels in the CDI files."""
    host.lay_out(root, TRAY)
    files = {"proc/devices": "511 nvidia-caps-imex-channels\n", "proc/driver/nvidia/params": "ImexChannelCount: 5\n"}
    host.with_files(root, files)
    claims, found = host.Claims(), {}
    parts = replace(host.parts(root, TRAY, claims), imex_channel=imex_channels.ImexChannels(api, "default").of)
    async with contextlib.AsyncExitStack() as stack:
        owner = claim_owner.ClaimOwner(parts)
        stack.push_async_callback(owner.close)
        for number, namespace in enumerate(namespaces):
            claim = objects.claim(number, f"gpu-{number}")
            claim["metadata"]["namespace"] = namespace
            reference = claims.add(claim)
            await owner.prepare(reference, await owner.fetch_claim(reference))
            [file] = (root / "var/run/cdi").glob(f"*{reference.uid}*")
            file.unlink()  # as in a reboot, after which the checkpoint has to be enough
            await owner.restore_prepared_claim(reference.uid)
            found[namespace] = [int(each) for each in re.findall(r"imex-channels/channel(\d+)", file.read_text())]
    return found


async def test_a_namespace_has_the_same_channel_on_all_nodes_and_shares_it_with_no_other(tmp_path, api) -> None:
    orders = ("abcd", "dcba", "cadb")
    nodes = await asyncio.gather(*(channels_on_node(tmp_path / order, api, order) for order in orders))
    assert nodes[0] == nodes[1] == nodes[2] and sorted(nodes[0].values()) == [[1], [2], [3], [4]]


async def test_a_channel_is_given_out_again_only_after_its_namespace_is_gone(api) -> None:
    table = imex_channels.ImexChannels(api, "default")
    first, deleted = await table.of("a", 3), await table.of("deleted", 3)
    assert await table.of("b", 3) == deleted != first
    with pytest.raises(preparation.DeviceError, match="NVreg_ImexChannelCount"):
        await table.of("c", 3)
    assert await table.of("a", 3) == first
