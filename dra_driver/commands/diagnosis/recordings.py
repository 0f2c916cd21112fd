"""The recording of a machine: what NVML, sysfs and ``nvidia-smi`` answered, and what the driver made of it.

It has no serial numbers, UUIDs, network addresses or host names. The tests replay those in ``tests/driver/recordings``.
"""

import contextlib
import gzip
import re
import tempfile
from collections.abc import Callable
from importlib import metadata
from pathlib import Path
from typing import Any, Literal

import msgspec

from dra_driver import backends, config
from dra_driver.commands import device_matrices
from dra_driver.commands.diagnosis import host_copies, nvml_tapes
from dra_driver.health import model
from dra_driver.probe import nvml, probes, roots
from scheduler.common import saved_files

NODE = "node"
_NAME_WITH_ADDRESS = re.compile(rb"\b(enx|wlx|wwx|ibx|opx|rocex|iwx)[0-9a-f]{12,16}")
"""udev names some interfaces after their MAC address or GUID."""


class Recording(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a recording file.

    Attributes
    ----------
    mock : bool
        No kernel module served the GPUs, so the recording says nothing about real ones.
    verdicts : list of str
        The result and subject of each check, without details.
    matrix : str
        The output of ``nvidia-smi topo -m``.
    summary : dict
        What a replay has to find again.
    """

    format: Literal[1] = 1
    muster: str
    mock: bool
    verdicts: list[str]
    matrix: str
    summary: dict[str, Any]
    nvml: nvml_tapes.Tape
    host: host_copies.Copy


def take(config: config.Config, matrix: str, verdicts: list[str]) -> Recording:
    """Record this machine; raises `HardwareError`, `OSError` or `ValueError`."""
    tape: nvml_tapes.Tape = {}
    with nvml_tapes.recording(tape):
        _, summary = _survey(backends.of(config.model_copy(update={"node_name": NODE})).probe)
    made = Recording(
        muster=metadata.version("muster-scheduler"),
        mock=is_mock(config.root),
        verdicts=verdicts,
        matrix=matrix,
        summary=summary,
        nvml=tape,
        host=host_copies.take(config.root),
    )
    numbers: dict[bytes, int] = {}
    text = _NAME_WITH_ADDRESS.sub(
        lambda name: b"%b%d" % (name[1], numbers.setdefault(name[0], len(numbers))), msgspec.json.encode(made)
    )
    return msgspec.json.decode(text, type=Recording)


def is_mock(root: Path) -> bool:
    """Return whether no GPU is described by the kernel, whose files in ``/proc`` have text but no size.

    The folder above those of the GPUs says nothing: in a container, NVIDIA's runtime covers it with a tmpfs.
    """
    files = root.glob("proc/driver/nvidia/gpus/*/information")
    return not any(roots.text(file) and file.stat().st_size == 0 for file in files)


def replay(recording: Recording) -> tuple[probes.Discovered, dict[str, Any]]:
    """Return today's discovery of a recorded machine, and its summary."""
    with tempfile.TemporaryDirectory(prefix="muster-") as root, nvml_tapes.playing(recording.nvml):
        host_copies.unpack(recording.host, Path(root))
        return _survey(lambda: nvml.NvmlProbe(roots.Root(Path(root)), NODE))


def _survey(open_probe: Callable[[], probes.Probe]) -> tuple[probes.Discovered, dict[str, Any]]:
    """Discover the devices, and summarise what placement and health depend on."""
    with contextlib.closing(open_probe()) as probe:
        found = probe.discover()
        machine = found.topology
        healths = [model.polled(model.Health(gpu.uuid, {}), probe.reading(gpu.uuid), 0) for gpu in machine.gpus]
    rows = device_matrices.matrix(machine)
    gpus = {
        gpu.name: {
            "product": gpu.model.name,
            "memory_mib": gpu.model.memory_mib,
            "place": f"{gpu.pci_bus_id} on NUMA node {gpu.numa}",
            "fabric": gpu.fabric_id,
            "mig_enabled": gpu.mig_enabled,
            "mig_profiles": " ".join(profile.name for profile in gpu.model.mig),
            "links": " ".join(row[: len(machine.gpus) + len(machine.nics)]),
            "faults": " ".join(sorted(health.faults)),
        }
        for gpu, row, health in zip(machine.gpus, rows, healths, strict=False)
    }
    nics = [f"{nic.name} at {nic.pci_bus_id}, {nic.gbps} Gb/s {nic.link_layer}".strip() for nic in machine.nics]
    return found, {"driver": found.driver_release, "gpus": gpus, "nics": nics}


def encode(recording: Recording) -> bytes:
    """Return a recording as one line of JSON."""
    return msgspec.json.encode(recording) + b"\n"


def write(recording: Recording, path: Path) -> None:
    """Write JSON, compressed if the name ends in ``.gz``."""
    text = encode(recording)
    path.write_bytes(gzip.compress(text, mtime=0) if path.suffix == ".gz" else text)


def read(path: Path) -> Recording:
    """Read what `write` wrote; raises `OSError` or `msgspec.DecodeError`."""
    with path.open("rb") as file, saved_files.decompressed(file) as contents:
        return msgspec.json.decode(contents.read(), type=Recording)
