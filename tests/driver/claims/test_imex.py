"""An IMEX channel counts as working only while the host's daemon does."""

import contextlib
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver import config
from dra_driver.claim_lifecycle import claim_owner
from dra_driver.claims import preparation
from dra_driver.commands.diagnosis import nvidia
from dra_driver.device_sharing import imex_daemons
from scheduler.core.model import names
from tests.driver import host, objects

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
    await owner.prepare(single, await owner.wanted(single))
    assert ("nvidia-imex" in await owner.lacks(TRAY)) == bool(problem)
    assert warnings == ["ImexNotReady"] * bool(problem)
    place = {names.GANG: "train", names.PLANNED_RANK: "0", names.PLANNED_SIZE: "2"}
    local = api.add(objects.claim(3, "gpu-2", annotations=place | {names.SINGLE_NODE: "true"}))
    await owner.prepare(local, await owner.wanted(local))
    member = api.add(objects.claim(2, "gpu-1", annotations=place))
    with pytest.raises(preparation.DeviceError, match=problem) if problem else contextlib.nullcontext():
        await owner.prepare(member, await owner.wanted(member))
    await owner.close()


@DAEMONS
def test_the_doctor_asks_the_daemon(root: Path, problem: str) -> None:
    settings = config.Config(node_name="node-a", root=root, host_root=str(root), plugins=root / "plugins")
    (finding,) = (each for each in nvidia.gpu_driver(settings, TRAY, "") if each.what == "imex")
    assert finding.verdict.value == ("fail" if problem else "ok") and problem in finding.found
