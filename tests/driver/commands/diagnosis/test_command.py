"""The command `doctor` on whole nodes of a cluster."""

import asyncio
import contextlib
import json
import os
import sys
import tempfile
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from dra_driver import config, ownership
from dra_driver.claims import checkpoints
from dra_driver.commands.diagnosis import cluster, hardware, ownership_checks, slices
from dra_driver.device_sharing import mig_records
from dra_driver.findings import Verdict
from dra_driver.probe import nvml, probes, roots
from dra_driver.publish import server
from scheduler.common.apiserver import client, errors, paths
from scheduler.core.model import devices, nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.driver import host
from tests.driver.commands.diagnosis import cuda_mocks
from tests.driver.hardware import hosts, library, machine, sysfs
from tests.testbed import bodies, embedded

MACHINE = catalog.build_node_of_model("hgx-h100", "node-a")
NODE = "/api/v1/nodes/node-a"


@dataclass
class Node:
    """An HGX H100 that lacks nothing, and its cluster."""

    folder: Path
    api: client.Client

    async def report(self, **status: Any) -> None:
        await self.api.patch(f"{NODE}/status", {"status": status})

    def create_mig_instance(self) -> mig_records.Placement:
        """Create one as an administrator would, on GPU 0."""
        state, gpu = self.folder / "nvml.state", MACHINE.gpus[0]
        machine.set_mig_mode(state, 0, True)
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("MUSTER_NVML_STATE", str(state))
            probe = nvml.NvmlProbe(roots.Root(self.folder / "root"), "node-a", library.folder() / library.NAME)
            with contextlib.closing(probe):
                probe.discover()
                profile = gpu.model.mig[0]
                return mig_records.of_instance(
                    probe.create_gpu_instance(gpu.uuid, profile.profile_id, profile.starts[0])
                )

    async def doctor(self, *more: str) -> tuple[int, dict[str, dict[str, str]]]:
        """Return the exit code, and the last finding of each subject."""
        options = {name: self.folder / name for name in ("root", "registry", "plugins", "kubeconfig")}
        options |= {"cdi": self.folder / "root/etc/cdi", "library": library.folder() / library.NAME}
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-c", "from dra_driver import cli; cli.main()", "doctor", "--json"),
            *(f"--{name}={value}" for name, value in options.items()),
            *more,
            env={
                "PATH": os.environ["PATH"],
                "MUSTER_NODE_NAME": "node-a",
                "MUSTER_NVML_STATE": str(self.folder / "nvml.state"),
            },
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


async def test_a_node_in_a_migration_passes_at_every_step(node: Node) -> None:
    async def verdicts() -> tuple[str, ...]:
        code, findings = await node.doctor()
        assert code == 0, findings
        said.append(findings["ownership"]["found"])
        return tuple(findings[what]["verdict"] for what in ("ownership", "published", "mig instances"))

    said: list[str] = []
    await asyncio.to_thread(node.create_mig_instance)
    amounts, pods = {"nvidia.com/gpu": "7"}, paths.of("v1", "pods", "default")
    await node.report(capacity=amounts, allocatable=amounts)
    user = bodies.pod("user", nodeName="node-a")
    user["spec"]["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": "1"}}
    await node.api.create(pods, user)
    assert await verdicts() == ("warn", "ok", "ok")
    assert "stands by: a device plugin serves nvidia.com/gpu" in said[-1]

    await node.report(capacity={"nvidia.com/gpu": "0"}, allocatable={"nvidia.com/gpu": "0"})
    assert await verdicts() == ("warn", "ok", "ok")
    assert said[-1].endswith("default/user")

    await node.api.delete(f"{pods}/user", grace_s=0)
    assert await verdicts() == ("ok", "warn", "warn")

    for item in node_slices.encode_node_as_slices(MACHINE):
        await node.api.create(server.PATH, item)
    assert await verdicts() == ("ok", "ok", "warn")


async def test_a_mig_instance_that_the_driver_recorded_is_not_foreign(node: Node) -> None:
    placement = await asyncio.to_thread(node.create_mig_instance)
    boot_id = checkpoints.boot_id(node.folder / "root")
    mig_records.MigRecords(node.folder / "plugins" / host.DRIVER, boot_id).add(placement)
    assert "mig instances" not in (await node.doctor())[1]


def test_a_driver_that_may_not_read_who_serves_the_node_is_a_failure() -> None:
    decision = ownership.decide(ownership.Facts(host.DRIVER, unread="pods is forbidden"))
    (finding,) = ownership_checks.check(decision, 0, {})
    assert finding.verdict is Verdict.FAIL and "pods is forbidden" in finding.found and "RBAC" in finding.remedy


def test_what_discovery_leaves_out_is_named_with_its_true_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    p5 = hosts.p5(hosts.Host(tmp_path, monkeypatch))
    p5.function("0000:f0:00.0", "1da3:1020")  # a Gaudi whose kernel driver is not loaded
    p5.put("proc/devices", "Character devices:")
    findings = list(hardware.check(config.Config(node_name="node-a", root=p5.root), hardware.Survey(p5.discover())))
    assert findings[0].found.count("32 NICs") == 1
    enas = [finding for finding in findings if finding.what == "left out"]
    assert enas and all(each.verdict is Verdict.OK and each.found.startswith("NIC ena") for each in enas)
    (card,) = [finding for finding in findings[1:] if finding.what == "hardware"]
    assert card.verdict is Verdict.WARN and "0000:f0:00.0" in card.found and "kernel driver" in card.remedy
    assert not any("reset" in finding.remedy for finding in findings)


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
    _, good, bad = hardware.check(config.Config(node_name="node-a", root=tmp_path), hardware.Survey(discovered))
    assert good.verdict is Verdict.OK and good.found.endswith("0000:10:00.0: /dev/accel/accel0")
    assert bad.verdict is Verdict.FAIL and "0000:11:00.0" in bad.found


TRIALS = ("time slices", "mps limit", "mig mode on", "partition", "mig mode off", "nvlinks")


@pytest.mark.slow
@pytest.mark.parametrize("failing", [(), ("mps limit", "partition")])
async def test_the_trials_report_what_a_gpu_does_and_undo_it(node: Node, failing: tuple[str, ...]) -> None:
    root, state = node.folder / "root", node.folder / "nvml.state"
    for name, text in (("nvidia-smi", host.SMI), ("nvidia-cuda-mps-control", host.MPS)):
        (root / "usr/bin" / name).write_text(text.format(folder=root))
        (root / "usr/bin" / name).chmod(0o755)
    await asyncio.to_thread(cuda_mocks.install, root, enforces=not failing)
    if failing:
        machine.rule(state, "nvmlGpuInstanceCreateComputeInstance", code=23)
    code, findings = await node.doctor("--change-gpu=gpu-3", f"--host-root={root}")
    assert tuple(what for what in TRIALS if findings[what]["verdict"] != "ok") == failing, findings
    assert code == bool(failing)
    with machine.state.changed(state) as mock:
        assert not (mock.gpu[3].mig_current or mock.gpu[3].mig_pending)
    assert (root / "smi.log").read_text().endswith("-c DEFAULT\n") and (root / "mps.log").read_text().endswith("quit\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("option", "refusal"),
    [("--verify", ""), ("--change-gpu=gpu-3", "processes run"), ("--change-gpu=3", "is called 3")],
)
async def test_no_gpu_changes_unasked_or_on_a_busy_node(node: Node, option: str, refusal: str) -> None:
    state = node.folder / "nvml.state"
    machine.change(state, 5, processes=1)
    await asyncio.to_thread(cuda_mocks.install, node.folder / "root")
    before = state.read_bytes()
    code, findings = await node.doctor(option)
    assert state.read_bytes() == before and findings.keys().isdisjoint(TRIALS)
    assert findings["mig profiles"]["verdict"] == "ok" and code == bool(refusal)
    assert not refusal or refusal in findings["trials"]["found"]


@pytest.mark.slow
@pytest.mark.regression
async def test_no_trial_runs_where_the_driver_would_stand_by(node: Node) -> None:
    amounts, state = {"nvidia.com/gpu": "8"}, node.folder / "nvml.state"
    await node.report(capacity=amounts, allocatable=amounts)
    before = state.read_bytes()
    code, findings = await node.doctor("--change-gpu=gpu-3")
    assert code == 1 and "a device plugin serves nvidia.com/gpu" in findings["trials"]["found"]
    assert state.read_bytes() == before and findings.keys().isdisjoint(TRIALS)
    for unknown in ({"node_name": "node-b"}, {"kubeconfig": node.folder / "none"}):
        settings = config.Config(**{"node_name": "node-a", "kubeconfig": node.folder / "kubeconfig"} | unknown)
        assert (await cluster.decision(settings)).stands_by
