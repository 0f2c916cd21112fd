"""Runs the GPU driver's programs, such as ``nvidia-smi``, inside its root folder, where their libraries are."""

import asyncio
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from dra_driver import driver_roots
from dra_driver.device_sharing import host_units
from scheduler.core.model import nodes
from scheduler.inputs.objects import sharing_configs

COMMAND_S = 10.0
MAX_OUTPUT = 4096

TOP = Path("/")
EXCLUSIVE = "EXCLUSIVE_PROCESS"
DEFAULT = "DEFAULT"
CONTROL_MINOR = 255
"""Of ``/dev/nvidiactl``."""


UNSUPPORTED = "not supported"
"""In what nvidia-smi says of a setting that a GPU does not have, as time slices of a Tesla P4."""


class SharingError(RuntimeError):
    """A program of the GPU driver failed; the message names it and has its output."""


@dataclass(frozen=True)
class Programs:
    """The paths of the GPU driver's programs, and the root and environment in which they run.

    Attributes
    ----------
    smi, mps_control, modprobe : Path
        As seen from `root`.
    root : Path
        What the programs take for the root: their loader and libraries are the host's, not those of our container.
    libraries : str
        The folder of the GPU driver's libraries as seen from `root`, if the loader there doesn't search it.
    units : HostUnits or None
        Starts programs as units of the host; None if it has no systemd, or is not known.
    """

    smi: Path = Path("/usr/bin/nvidia-smi")
    mps_control: Path = Path("/usr/bin/nvidia-cuda-mps-control")
    root: Path = TOP
    modprobe: Path = Path("/usr/bin/nvidia-modprobe")
    libraries: str = ""
    units: host_units.HostUnits | None = None

    def command(self, program: Path, *args: str) -> tuple[str, ...]:
        """Return the command that runs a program below the root."""
        enter = () if self.root == TOP else ("chroot", str(self.root))
        return (*enter, str(program), *args)

    @property
    def environment(self) -> dict[str, str]:
        """The variables that the programs need."""
        if not self.libraries:
            return {}
        # The control program of MPS starts its server from the same folder.
        return {"LD_LIBRARY_PATH": self.libraries, "PATH": f"{self.smi.parent}:{os.environ.get('PATH', os.defpath)}"}

    def now(self) -> Programs:
        """Return where the programs are at present."""
        return self


@dataclass(frozen=True)
class HostPrograms(Programs):
    """Programs that an installer may add or move while the driver runs; `now` searches for them again.

    Attributes
    ----------
    host : Path
        Where we see the host's root.
    host_root, driver_root : str
        What the host calls that place, and the GPU driver's folder; "" for the first that has it.
    """

    host: Path = TOP
    host_root: str = "/"
    driver_root: str = ""

    def now(self) -> Programs:
        return of_host(self.host, self.host_root, self.driver_root)


def of_host(root: Path, host_root: str, driver_root: str) -> Programs:
    """Return the programs of the GPU driver at `driver_root`, which is below the host's `root`.

    A tree that the host itself calls by that name is no other root: its programs run as they are.
    """
    driver = driver_roots.locate(root, driver_root)
    enter = driver.program_root
    as_they_are = enter == root and Path(host_root) == root

    def seen(path: Path) -> Path:
        return path if as_they_are else TOP / path.relative_to(enter)

    smi, control, modprobe = (
        seen(driver.program(name) or driver.folder / "usr/bin" / name)
        for name in ("nvidia-smi", "nvidia-cuda-mps-control", "nvidia-modprobe")
    )
    nvml = driver.library(driver_roots.NVML)
    apart = str(seen(nvml.parent)) if nvml and driver.folder != enter else ""
    return Programs(smi, control, TOP if as_they_are else enter, modprobe, apart, host_units.of_host(root, enter))


async def make_nodes(programs: Programs, minors: Sequence[int]) -> None:
    """Load the GPU driver's kernel modules and make its device nodes, as after a boot nothing else may have done.

    Raises
    ------
    SharingError
    """
    programs = programs.now()
    wanted = [argument for minor in (CONTROL_MINOR, *minors) for argument in ("-c", str(minor))]
    for args in (wanted, ["-u", "-c", "0"]):
        await run(programs.command(programs.modprobe, *args), env=programs.environment)


def missing(programs: Programs, *, mps: bool) -> list[str]:
    """Return the programs that the node lacks of those that time slices need, or MPS."""
    programs = programs.now()
    paths = {nodes.SMI: programs.smi, nodes.MPS_CONTROL: programs.mps_control}
    needed = sharing_configs.host_programs_for_gpu_sharing(mps=mps)
    # A link may lead to where only the host sees it.
    return [name for name in needed if not os.path.lexists(programs.root / paths[name].relative_to(TOP))]


def refuse_missing(programs: Programs, *, mps: bool) -> None:
    """Raise `SharingError` where a program is missing that time slices need, or MPS."""
    for name in missing(programs, mps=mps):
        raise SharingError(f"{name} is missing on the node, and GPUs are shared with it; install it")


async def set_compute_mode(programs: Programs, gpu_uuid: str, mode: str) -> None:
    """Say how many processes may use a GPU: `EXCLUSIVE` lets only the MPS server in. A MIG device has no mode of its own."""
    if not gpu_uuid.startswith("MIG-"):
        await _set(programs, mode == DEFAULT, "-i", gpu_uuid, "-c", mode)


async def set_time_slices(programs: Programs, gpu_uuid: str, interval: int) -> None:
    """Set the length of the turns on a GPU, which several processes have to be let in for; NVML has no call for it."""
    await set_compute_mode(programs, gpu_uuid, DEFAULT)
    await _set(programs, interval == 0, "compute-policy", "-i", gpu_uuid, f"--set-timeslice={interval}")


async def _set(programs: Programs, default: bool, *args: str) -> None:
    """Change a setting; a GPU that does not have it has its default."""
    programs = programs.now()
    try:
        await run(programs.command(programs.smi, *args), env=programs.environment)
    except SharingError as error:
        if not default or UNSUPPORTED not in str(error).lower():
            raise


async def run(command: Sequence[str], text: str = "", env: Mapping[str, str] | None = None) -> str:
    """Run a program to its end and return its output.

    Raises
    ------
    SharingError
    """
    try:
        child = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env=None if env is None else {**os.environ, **env},
        )
    except OSError as error:
        raise SharingError(f"{command[0]}: {error.strerror}; is the GPU driver installed there?") from error
    try:
        async with asyncio.timeout(COMMAND_S):
            said, _ = await child.communicate(text.encode())
    except TimeoutError:
        raise SharingError(f"{' '.join(command)}: timed out after {COMMAND_S:.0f} s") from None
    finally:
        if child.returncode is None:
            child.kill()
            await child.wait()
    output = said.decode(errors="replace")[:MAX_OUTPUT].strip()
    if child.returncode:
        raise SharingError(f"{' '.join(command)}: exit status {child.returncode}: {output}")
    return output
