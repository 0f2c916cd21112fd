"""The command `doctor` on whole nodes of a cluster."""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from dra_driver import config
from dra_driver.commands.diagnosis import hardware, slices
from dra_driver.commands.diagnosis.findings import Verdict
from dra_driver.probe import probes
from dra_driver.publish import server
from scheduler.apiserver import client, errors
from scheduler.model import devices, nodes
from scheduler.model.machine_models import catalog
from tests.driver import host
from tests.hardware import library, machine, sysfs
from tests.testbed import embedded

MACHINE = catalog.build("hgx-h100", "node-a")
NODE = "/api/v1/nodes/node-a"


@dataclass
class Node:
    """An HGX H100 that lacks nothing, and its cluster."""

    folder: Path
    api: client.Client

    async def report(self, **status: Any) -> None:
        await self.api.patch(f"{NODE}/status", {"status": status})

    async def doctor(self, *more: str) -> tuple[int, dict[str, dict[str, str]]]:
        """Return the exit code, and the last finding of each subject."""
        options = {name: self.folder / name for name in ("root", "registry", "plugins", "kubeconfig")}
        options |= {"cdi": self.folder / "root/etc/cdi", "library": library.folder() / library.NAME}
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-c", "from dra_driver import cli; cli.main()", "doctor", "--json"),
            *(f"--{name}={value}" for name, value in options.items()),
            *more,
            env={"MUSTER_NODE_NAME": "node-a", "MUSTER_NVML_STATE": str(self.folder / "nvml.state")},
            stdout=asyncio.subprocess.PIPE,
        )
        out, _ = await process.communicate()
        return process.returncode, {row["what"]: row for row in json.loads(out)}


@pytest.fixture
async def node(request: pytest.FixtureRequest) -> AsyncIterator[Node]:
    with tempfile.TemporaryDirectory(prefix="muster-") as name:
        folder = Path(name)
        sysfs.render(MACHINE, folder / "root")
        machine.render(MACHINE, folder)
        host.with_files(folder / "root", {"etc/cdi/other.json": "", "usr/lib64/libcuda.so.580.65.06": ""})
        async with (
            embedded.Server(getattr(request, "param", "1.37")) as api_server,
            await client.Client.connect(api_server.kubeconfig(folder / "kubeconfig")) as api,
        ):
            await api.create("/api/v1/nodes", {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-a"}})
            made = Node(folder, api)
            await made.report(nodeInfo={"containerRuntimeVersion": "containerd://2.1.4"})
            yield made


@pytest.mark.parametrize("node", ["1.34", "1.37"], indirect=True)
async def test_a_healthy_node_passes_and_nothing_is_stored(node: Node) -> None:
    code, findings = await node.doctor()
    assert code == 0, findings
    assert {findings[what]["verdict"] for what in ("hardware", "runtime", "server", "ownership", "slices")} == {"ok"}
    assert "accepts 16 devices" in findings["slices"]["found"]
    assert (await node.api.list(server.PATH))[0] == []


async def test_the_node_says_which_runtime_it_has(node: Node) -> None:
    await node.report(nodeInfo={"containerRuntimeVersion": "containerd://1.7.27"})
    code, findings = await node.doctor()
    assert (code, findings["runtime"]["verdict"]) == (1, "fail")


async def test_a_wrong_name_of_the_node_is_named(node: Node) -> None:
    code, findings = await node.doctor("--node-name=node-b")
    assert code == 1 and "--node-name" in findings["server"]["remedy"]
    assert "can be encoded" in findings["slices"]["found"]


def test_slices_that_cannot_be_encoded_are_a_failure() -> None:
    odd = replace(MACHINE, gpus=(replace(MACHINE.gpus[0], uuid="GPU-" + "0" * 70), *MACHINE.gpus[1:]))
    finding = slices.check_offline(config.Config(node_name="node-a"), probes.Discovered(odd))
    assert finding.verdict is Verdict.FAIL and "attributes.uuid" in finding.found


@pytest.mark.parametrize(("status", "verdict"), [(422, Verdict.FAIL), (404, Verdict.FAIL), (403, Verdict.WARN)])
async def test_slices_that_the_api_server_refuses(
    node: Node, monkeypatch: pytest.MonkeyPatch, status: int, verdict: Verdict
) -> None:
    create = client.Client.create

    async def refusing(api: client.Client, path: str, item: dict[str, Any], **params: str) -> Any:
        if "annotations" in item["metadata"]:  # not the trials of the layout
            raise errors.ApiError(status, "Refused", "no")
        return await create(api, path, item, **params)

    monkeypatch.setattr(client.Client, "create", refusing)
    finding = await slices.check(config.Config(node_name="node-a"), probes.Discovered(MACHINE), node.api)
    assert finding.verdict is verdict


def test_the_device_nodes_of_each_accelerator_are_tried(tmp_path: Path) -> None:
    cards = tuple(devices.Accelerator(i, "npu", "Card", pci_bus_id=f"0000:1{i}:00.0") for i in range(2))
    uevent = "sys/bus/pci/devices/0000:10:00.0/accel/accel0/uevent"
    host.with_files(tmp_path, {uevent: "DEVNAME=accel/accel0\n", "dev/accel/accel0": ""})
    discovered = probes.Discovered(nodes.NodeTopology("node-a", accelerators=cards))
    _, good, bad = hardware.check(config.Config(node_name="node-a", root=tmp_path), discovered)
    assert good.verdict is Verdict.OK and good.found.endswith("0000:10:00.0: /dev/accel/accel0")
    assert bad.verdict is Verdict.FAIL and "0000:11:00.0" in bad.found
