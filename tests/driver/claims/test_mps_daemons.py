"""MPS control daemons: one for each name, with its settings, whoever started it and whatever failed before."""

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
import structlog

from dra_driver import selinux_labels
from dra_driver.claims import prepared_claims
from dra_driver.device_sharing import driver_programs, mps_daemons
from tests.driver import host, objects
from tests.driver.bad_input import small_disk
from tests.patience import patient, until

WITHIN_S = patient(10)
SETTINGS = prepared_claims.Mps("job", 40, 1024)
COMMANDS = ["set_default_active_thread_percentage 40", "set_default_device_pinned_mem_limit 0 1024M"]
UUIDS = [host.machine().gpus[0].uuid]


def lines(root: Path, name: str) -> list[str]:
    path = root / name
    return path.read_text().splitlines() if path.exists() else []


@pytest.fixture
async def root(tmp_path: Path) -> AsyncIterator[Path]:
    """A node's files; daemons that a test leaves are ended."""
    root = tmp_path / "host"
    host.lay_out(root, host.machine())
    yield root
    for control in root.glob("mps/*/pipe/control"):
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(control.read_text()), signal.SIGKILL)


def daemon(root: Path) -> mps_daemons.Daemon:
    programs = driver_programs.of_host(root, str(root), "/")
    return mps_daemons.Daemon("job", root / "mps/job", programs, memory_mib=0)


async def test_after_a_stop_that_failed_the_daemon_can_be_had_again(root: Path) -> None:
    mps = daemon(root)
    await mps.ensure(SETTINGS, UUIDS)
    (root / "smi.broken").touch()
    with pytest.raises(driver_programs.SharingError, match="exit status 9"):
        await mps.stop()
    (root / "smi.broken").unlink()
    async with asyncio.timeout(WITHIN_S):
        await mps.ensure(SETTINGS, UUIDS)
    assert len(lines(root, "mps.started")) == 2
    await mps.stop()
    assert lines(root, "smi.log")[-1] == f"-i {UUIDS[0]} -c DEFAULT"
    assert not (root / "mps/job").exists()


async def test_a_daemon_that_answers_is_taken_over_with_the_settings(root: Path) -> None:
    old, new = daemon(root), daemon(root)
    await old.ensure(prepared_claims.Mps("job"), UUIDS)
    await old.leave()
    (root / "mps.log").unlink()
    await new.ensure(SETTINGS, UUIDS)
    assert [line for line in lines(root, "mps.log") if line.startswith("set_")] == COMMANDS
    assert len(lines(root, "mps.started")) == 1 and lines(root, "mps.refused") == []
    os.kill(int((root / "mps/job/pipe/control").read_text()), signal.SIGKILL)
    await until(lambda: [line for line in lines(root, "mps.log") if line.startswith("set_")] == COMMANDS * 2)
    assert len(lines(root, "mps.started")) == 2
    await new.stop()


async def test_two_that_start_at_once_have_one_daemon(root: Path) -> None:
    old, new = daemon(root), daemon(root)
    await asyncio.gather(old.ensure(SETTINGS, UUIDS), new.ensure(SETTINGS, UUIDS))
    assert lines(root, "mps.started") == UUIDS
    await old.leave()
    assert await new._answers()
    await new.stop()
    assert not (root / "mps/job").exists()


async def test_a_daemon_serves_the_processes_of_all_users(root: Path) -> None:
    mps = daemon(root)
    await mps.ensure(SETTINGS, UUIDS)
    assert lines(root, "mps.options") == ["-f -M"]
    await mps.stop()


async def test_a_daemon_that_knows_one_user_at_a_time_starts_with_a_warning(root: Path) -> None:
    mps = daemon(root)
    (root / "mps.old").touch()
    with structlog.testing.capture_logs() as logs:
        await mps.ensure(SETTINGS, UUIDS)
    assert lines(root, "mps.options") == ["-f"]
    assert [entry["log_level"] for entry in logs if "one user at a time" in entry["event"]] == ["warning"]
    await mps.stop()


async def test_a_start_that_failed_is_tried_again(root: Path) -> None:
    mps = daemon(root)
    (root / "mps.broken").touch()
    with pytest.raises(driver_programs.SharingError, match="at start"):
        await mps.ensure(SETTINGS, UUIDS)
    (root / "mps.broken").unlink()
    await until(lambda: COMMANDS[-1] in lines(root, "mps.log"))
    await mps.stop()


async def test_a_daemon_of_other_devices_is_replaced(root: Path) -> None:
    mps, others = daemon(root), ["MIG-after-the-reset"]
    await mps.ensure(SETTINGS, ["MIG-before-it"])
    await mps.ensure(SETTINGS, others)
    assert lines(root, "mps.started") == ["MIG-before-it", *others]
    await mps.stop()


@pytest.fixture
def entered(short_folder: Path) -> Path:
    """A root that has all that its programs need, so that they run nowhere else; of a host that is not this machine."""
    with small_disk.mounted(short_folder / "allowed"):
        pass
    root = short_folder / "host"
    host.lay_out(root, host.machine())
    for name in ("tmp", "dev/shm", "bin"):
        (root / name).mkdir(parents=True)
    for name in ("sh", "cat", "ln", "rm", "sleep", "tee", "chroot", "mkdir", "mount", "setsid", "unshare"):
        program = Path(shutil.which(name) or "").resolve()
        shutil.copy(program, root / "bin" / name)
        needed = subprocess.run(["ldd", str(program)], check=True, capture_output=True, text=True).stdout
        for library in (word for word in needed.split() if word.startswith("/")):
            (root / library.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(Path(library).resolve(), root / library.lstrip("/"))
    check = "#!/bin/sh\n[ -e /usr/lib/x86_64-linux-gnu/libnvidia-ml.so.580.126.20 ] || exit 12\n"
    for name in ("nvidia-smi", "nvidia-cuda-mps-control"):
        path = root / "usr/bin" / name
        path.write_text(check + path.read_text().replace(str(root), "").replace('"/', '"/dev/shm/'))
        check += "[ -e /proc/$$/exe ] || exit 13  # the server of MPS looks itself up\n"
    return root


@pytest.mark.external
async def test_programs_run_below_the_root_of_the_gpu_driver_and_share_memory_of_a_limited_size(
    entered: Path, tmp_path: Path
) -> None:
    programs = driver_programs.of_host(entered, "/", "/")
    daemons = mps_daemons.Daemons(tmp_path / "mps", "/var/lib/mps", programs, memory_mib=3)
    memory = tmp_path / "mps/job/shm"
    try:
        await daemons.ensure(SETTINGS, UUIDS)
        assert memory.is_mount() and os.statvfs(memory).f_blocks * os.statvfs(memory).f_frsize == 3 * 1024**2
        assert lines(memory, "mps.started") == UUIDS, "what the daemon has as /dev/shm is what containers get"
        assert [item for item in lines(memory, "mps.log") if item.startswith("set_")] == COMMANDS
        assert lines(entered, "dev/shm/smi.log") == [f"-i {UUIDS[0]} -c EXCLUSIVE_PROCESS"]
        mounts = {item.container_path: item.host_path for item in daemons.edits(SETTINGS, 1000).mounts}
        assert mounts == {"/tmp/nvidia-mps": "/var/lib/mps/job/pipe", "/dev/shm": "/var/lib/mps/job/shm"}
        assert list((entered / "tmp").iterdir()) == [], "what is mounted for the daemon is seen by it alone"
    finally:
        await daemons.stop("job")
    assert not memory.exists()
    assert lines(entered, "dev/shm/smi.log")[-1] == f"-i {UUIDS[0]} -c DEFAULT"


# What is in a unit has neither the environment nor the session of the caller, and outlives it.
SYSTEMD_RUN = """#!/bin/sh
unset CUDA_MPS_PIPE_DIRECTORY CUDA_MPS_LOG_DIRECTORY CUDA_VISIBLE_DEVICES
while [ "$1" != -- ]; do
  case "$1" in --setenv=*) export "${1#--setenv=}";; --unit=*) unit="${1#--unit=}.service";; esac
  shift
done
shift
[ ! -e /run/refuses ] || exit 1
[ ! -e /run/hangs ] || exec sleep 60
setsid "$@" &
echo $! > "/run/units/$unit"
wait $!
"""
SYSTEMCTL = """#!/bin/sh
for unit in /run/units/$3; do read -r group < "$unit" && kill -9 "-$group"; done
"""


@pytest.fixture
def with_systemd(entered: Path) -> Iterator[Path]:
    """The same host with systemd; a root is mounted."""
    for folder in ("run/systemd/system", "run/units", "var/lib/mps"):
        (entered / folder).mkdir(parents=True)
    (entered / "dev/null").touch()
    for name, text in (("systemd-run", SYSTEMD_RUN), ("systemctl", SYSTEMCTL)):
        (entered / "usr/bin" / name).write_text(text)
        (entered / "usr/bin" / name).chmod(0o755)
    subprocess.run(["mount", "--bind", "--make-private", str(entered), str(entered)], check=True)
    yield entered
    for unit in (entered / "run/units").iterdir():
        with contextlib.suppress(ProcessLookupError):
            os.killpg(int(unit.read_text()), signal.SIGKILL)
    subprocess.run(["umount", "--recursive", "--lazy", str(entered)], check=True)


def on_systemd(root: Path) -> mps_daemons.Daemons:
    programs = driver_programs.of_host(root, "/", "/")
    return mps_daemons.Daemons(root / "var/lib/mps", "/var/lib/mps", programs, memory_mib=3)


@pytest.mark.external
async def test_the_end_of_the_drivers_container_ends_no_daemon(with_systemd: Path) -> None:
    old, new, memory = on_systemd(with_systemd), on_systemd(with_systemd), with_systemd / "var/lib/mps/job/shm"
    try:
        await old.ensure(SETTINGS, UUIDS)
        child = old._daemon("job")._child
        await old.leave()
        assert child is not None
        os.killpg(child.pid, signal.SIGKILL)
        child.wait()
        assert await new._daemon("job")._answers()
        await new.ensure(SETTINGS, UUIDS)
        assert lines(memory, "mps.started") == UUIDS, "none was started anew"
    finally:
        await new.stop("job")
    assert not memory.exists()


@pytest.mark.external
async def test_a_daemon_of_an_ended_container_that_hangs_is_killed(
    with_systemd: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mps_daemons, "STOP_S", 0.3)
    old, new = on_systemd(with_systemd), on_systemd(with_systemd)
    await old.ensure(SETTINGS, UUIDS)
    await old.leave()
    control = with_systemd / "usr/bin/nvidia-cuda-mps-control"
    control.write_text(control.read_text().replace('[ "$command" != quit ]', "true"))
    await new.stop("job")
    assert not (with_systemd / "var/lib/mps/job").exists()


@pytest.mark.external
async def test_a_unit_whose_watcher_ends_goes_on(with_systemd: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As with a restart of the host's message bus."""
    monkeypatch.setattr(mps_daemons, "WATCH_S", 0.05)
    monkeypatch.setattr(mps_daemons, "RESTART_S", (0.05,))
    daemons, memory = on_systemd(with_systemd), with_systemd / "var/lib/mps/job/shm"
    try:
        with structlog.testing.capture_logs() as logs:
            await daemons.ensure(SETTINGS, UUIDS)
            child = daemons._daemon("job")._child
            assert child is not None
            child.kill()
            await until(lambda: daemons._daemon("job")._child is None)
            commands = len(lines(memory, "mps.log"))
            await until(lambda: len(lines(memory, "mps.log")) > commands + 5)  # the watcher asks the daemon now
        assert lines(memory, "mps.started") == UUIDS
        assert len([entry for entry in logs if "does not run" in entry["event"]]) == 1
    finally:
        await daemons.stop("job")


@pytest.mark.external
@pytest.mark.parametrize("how", ["refuses", "hangs"])
async def test_a_host_whose_systemd_takes_no_unit_has_the_daemon_in_the_drivers_container(
    with_systemd: Path, how: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mps_daemons, "START_S", 8.0)
    (with_systemd / "run" / how).touch()
    daemons = on_systemd(with_systemd)
    with structlog.testing.capture_logs() as logs:
        await daemons.ensure(SETTINGS, UUIDS)
    assert [entry["log_level"] for entry in logs if "ends with the driver's container" in entry["event"]] == ["warning"]
    await daemons.stop("job")


@pytest.mark.external
async def test_containers_may_write_what_selinux_keeps_from_them_elsewhere(root: Path) -> None:
    pipes = root / "mps/job/pipe"
    pipes.mkdir(parents=True)
    try:
        os.setxattr(pipes, selinux_labels.LABEL, b"system_u:object_r:container_var_lib_t:s0\0")
    except OSError:
        pytest.skip("files have no labels here")
    mps = daemon(root)
    await mps.ensure(SETTINGS, UUIDS)
    assert b":container_file_t:" in os.getxattr(pipes, selinux_labels.LABEL)
    await mps.stop()


@pytest.mark.external
async def test_memory_of_an_earlier_release_grows(tmp_path: Path, root: Path) -> None:
    with small_disk.mounted(tmp_path / "allowed"):
        pass
    programs = driver_programs.of_host(root, str(root), "/")
    small, large = (mps_daemons.Daemon("job", root / "mps/job", programs, memory_mib=size) for size in (1, None))
    small.memory.mkdir(parents=True)
    try:
        await small._share_memory()
        await large._share_memory()
        size = os.statvfs(large.memory)
        assert size.f_blocks * size.f_frsize == mps_daemons.half_of_memory() << 20
    finally:
        subprocess.run(["umount", "--lazy", str(small.memory)], check=True)


@pytest.mark.parametrize("device", ["gpu-0", "gpu-7-mig-1g10gb-19-6"])
async def test_a_limit_for_a_device_that_the_claim_does_not_have_is_refused(make_node, device: str) -> None:
    node = make_node(mig_gpus=(7,))
    limits = {"strategy": "MPS", "mpsConfig": {"pinnedDeviceMemoryLimits": {node.machine.gpus[3].uuid: "1Gi"}}}
    config = (objects.mig_config if "mig" in device else objects.gpu_config)(sharing=limits)
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, device, configs=[objects.config(config)]))
        error = (await calls.prepare(wanted))[wanted.uid].error
        assert "pinnedDeviceMemoryLimits" in error and node.machine.gpus[3].uuid in error
        assert lines(node.root, "mps.started") == []
        assert await calls.unprepare(wanted) == {wanted.uid: ""}
        assert node.hardware._all() == []
