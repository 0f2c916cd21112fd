"""GPUs on which CUDA cannot start get no new pods and return by themselves, and each fault of a GPU is an Event."""

import errno
import os
from pathlib import Path

import pytest

from dra_driver import cuda_checks, offers
from dra_driver.containers import host_files
from dra_driver.findings import Verdict
from tests.driver import host, victim
from tests.driver.hardware import machine, sysfs
from tests.driver.on_nodes import live
from tests.patience import until

MACHINE = host.machine(mig_gpus=(7,))
RELEASE = "580.126.20"
SWITCHED = host.SWITCHES[0] | {"proc/1/comm": "systemd\n"}
FAILING = {"usr/bin/nvidia-modprobe": "#!/bin/sh\nexit 1\n"}


@pytest.mark.parametrize(
    ("removed", "added", "more", "excluded", "verdict"),
    [
        ("", {}, {}, [], Verdict.OK),
        (f"usr/lib/x86_64-linux-gnu/libcuda.so.{RELEASE}", {}, {}, range(8), Verdict.FAIL),
        ("", {}, {"release": ""}, [], Verdict.FAIL),
        ("dev/nvidia-uvm", {}, {}, range(8), Verdict.FAIL),
        ("dev/nvidia3", {}, {}, [3], Verdict.FAIL),
        ("dev/nvidia-uvm", FAILING, {}, [], Verdict.WARN),
        ("dev/nvidia-uvm", FAILING, {"modprobe_failed": True}, range(8), Verdict.FAIL),
        ("", SWITCHED, {}, range(7), Verdict.FAIL),
        ("", SWITCHED | {"proc/7/comm": "nv-fabricmanage\n"}, {}, [], Verdict.OK),
        ("", SWITCHED | {"proc/driver/nvidia/params": "NvLinkDisable: 1\n"}, {}, [], Verdict.OK),
        ("", host.SWITCHES[0], {}, [], Verdict.WARN),
        ("", {"proc/devices": "Character devices:\n195 nvidia\n"}, {}, [7], Verdict.FAIL),
    ],
)
def test_a_check_excludes_only_the_gpus_that_certainly_fail(tmp_path, removed, added, more, excluded, verdict):
    host.lay_out(tmp_path, MACHINE)
    if removed:
        (tmp_path / removed).unlink()
    host.with_files(tmp_path, added)
    results = cuda_checks.run(
        cuda_checks.Host(host_files.HostFiles(tmp_path), MACHINE.gpus, **{"release": RELEASE} | more)
    )
    assert [gpu.index for result in results for gpu in result.excluded] == list(excluded)
    assert {result.finding.verdict for result in results} == {Verdict.OK, verdict}


def test_the_processes_of_a_container_do_not_show_that_the_fabric_manager_is_missing(tmp_path):
    host.lay_out(tmp_path, MACHINE)
    host.with_files(tmp_path, SWITCHED | {"proc/1/ns/other": ""})
    os.symlink("pid:[4026532999]", tmp_path / "proc/1/ns/pid")
    results = cuda_checks.run(cuda_checks.Host(host_files.HostFiles(tmp_path), MACHINE.gpus, RELEASE))
    assert not any(result.excluded for result in results)


def test_hidden_processes_do_not_show_that_the_fabric_manager_is_missing(tmp_path):
    """With the mount option ``hidepid``, users other than root see only their own."""
    host.lay_out(tmp_path, MACHINE)
    host.with_files(tmp_path, host.SWITCHES[0] | {"proc/812/comm": "bash\n", "proc/self/ns/other": ""})
    os.symlink(cuda_checks.FIRST_PID_NAMESPACE, tmp_path / "proc/self/ns/pid")
    results = cuda_checks.run(cuda_checks.Host(host_files.HostFiles(tmp_path), MACHINE.gpus, RELEASE))
    assert {result.finding.verdict for result in results} == {Verdict.OK, Verdict.WARN}


@pytest.mark.parametrize(
    ("call", "path", "code"),
    [
        ("listdir", "usr/lib/x86_64-linux-gnu", errno.EMFILE),
        ("stat", "usr/lib/x86_64-linux-gnu", errno.ESTALE),
        ("stat", "dev/nvidia-uvm", errno.EIO),
    ],
)
def test_what_cannot_be_read_is_not_missing(tmp_path, monkeypatch, call, path, code):
    host.lay_out(tmp_path, MACHINE)
    real = getattr(os, call)

    def failing(name, **more):
        if str(name) == str(tmp_path / path):
            raise OSError(code, os.strerror(code), str(name))
        return real(name, **more)

    monkeypatch.setattr(os, call, failing)
    results = cuda_checks.run(cuda_checks.Host(host_files.HostFiles(tmp_path), MACHINE.gpus, RELEASE))
    assert not any(result.excluded for result in results)
    assert any(os.strerror(code) in result.finding.found for result in results)


@pytest.fixture
async def server(short_folder):
    async with victim.serving(short_folder) as made:
        yield made


@pytest.fixture
async def driver(short_folder, server, starter):
    with victim.victim(short_folder / "d", server.kubeconfig, starter) as made:
        assert await made.come_up("", "--discover-s=1", "--health-s=0.2")
        await until(lambda: has_taints(server, set()))
        yield made


async def has_taints(server, keys):
    """Return whether every GPU and partition is published with exactly these taints."""
    items, _ = await server.api.list(live.SLICES)
    entries = [each for item in items for each in item["spec"].get("devices") or () if each["name"].startswith("gpu")]
    return entries and all({taint["key"] for taint in each.get("taints", ())} == keys for each in entries)


@pytest.mark.slow
@pytest.mark.regression
async def test_upgraded_libraries_keep_new_pods_away_until_they_fit_again(driver, server):
    library = driver.root / sysfs.LIBRARIES[0]
    upgraded = Path(str(library).replace(machine.DRIVER, "590.48.01"))
    async with victim.calling(driver) as calls:
        assert await victim.prepared(calls, server.claims["whole"]) == [""]
        files = {path: path.read_text() for path in driver.node.cdi.iterdir()}
        library.rename(upgraded)
        await until(lambda: has_taints(server, {offers.NO_CUDA["key"]}))
        (message,) = await until(lambda: server.events("CudaUnavailable"))
        (error,) = await victim.prepared(calls, server.claims["cut"])
        assert "package upgrade" in message and "package upgrade" in error and not driver.made()
        assert {path: path.read_text() for path in driver.node.cdi.iterdir()} == files
        upgraded.rename(library)
        assert await victim.prepared(calls, server.claims["cut"]) == [""]
        await until(lambda: has_taints(server, set()))


@pytest.mark.slow
@pytest.mark.regression
async def test_each_fault_is_one_event_with_its_xid(driver, server):
    async def named(reason, *words):
        return [text for text in await server.events(reason) if all(word in text for word in words)]

    for gpu, xid, reason in ((2, 119, "GpuFault"), (4, 13, "GpuNotice"), (3, 79, "GpuFault")):
        machine.xid(driver.state, gpu, xid)
        machine.change(driver.state, gpu, lost=int(xid == 79))
        await until(lambda: named(reason, f"gpu-{gpu}", f"XID {xid}"))  # noqa: B023
    assert len(await named("GpuFault", "gpu-2")) == 1
