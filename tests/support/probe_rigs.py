"""Probes of stand-in machines, for each branch of the GPU driver."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from dra_driver.health import model
from dra_driver.probe import nvml, probes, roots
from scheduler.core.model import nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.driver.hardware import library, machine, sysfs
from tests.driver.probe.machines import fixture

EVERY = pytest.mark.parametrize("branch", library.BRANCHES)
KINDS = pytest.mark.parametrize("kind", catalog.KINDS)


@dataclass
class Rig:
    """A probe of a machine, and the state of its library."""

    probe: nvml.NvmlProbe
    path: Path
    machine: nodes.NodeTopology

    def polled(self, known: dict[str, model.Health] | None = None) -> dict[str, model.Health]:
        """Return the health of each GPU after one more reading."""
        before = known or {}
        return {
            gpu.uuid: model.polled(before.get(gpu.uuid, model.Health(gpu.uuid, {})), self.probe.reading(gpu.uuid), 1.0)
            for gpu in self.machine.gpus
        }


def sick(known: dict[str, model.Health]) -> dict[str, list[str]]:
    """Return the faults that keep work away, by GPU."""
    return {uuid: sorted(health.faults) for uuid, health in known.items() if not health.healthy}


@pytest.fixture(scope="session")
def host_files(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """Return a function that writes /sys and /proc of a kind of machine once."""
    made: dict[str, Path] = {}

    def root(kind: str) -> Path:
        if kind not in made:
            made[kind] = tmp_path_factory.mktemp(kind)
            sysfs.render(fixture(kind), made[kind])
        return made[kind]

    return root


@pytest.fixture
def rig(
    host_files: Callable[[str], Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Callable[..., Rig]]:
    """Return a function that opens the library of a branch on a machine; `mig` are the GPUs in MIG mode."""
    made: list[nvml.NvmlProbe] = []

    def build(kind: str, branch: int, mig: range = range(0), count: int = nodes.MAX_GPUS) -> Rig:
        whole = fixture(kind)
        if count < len(whole.gpus):  # a small machine without host files, for tests that ask very often
            joined = tuple(link for link in whole.nvlinks if link.b < count)
            whole = replace(whole, gpus=whole.gpus[:count], nvlinks=joined, nics=())
        gpus = tuple(replace(gpu, mig_enabled=gpu.index in mig and bool(gpu.model.mig)) for gpu in whole.gpus)
        whole = replace(whole, gpus=gpus)
        path = machine.render(whole, tmp_path)
        monkeypatch.setenv("MUSTER_NVML_STATE", str(path))
        path_of_library = library.load(branch, monkeypatch)
        root = host_files(kind) if whole.nics else tmp_path / "empty"
        machine.link_kernel_log(path, root)
        made.append(nvml.NvmlProbe(roots.Root(root), whole.name, path_of_library))
        return Rig(made[-1], path, whole)

    yield build
    for probe in made:
        probe.close()


def names(discovered: probes.Discovered) -> set[str]:
    """Return the names of the published GPUs and partitions."""
    listed = [
        device
        for item in node_slices.encode_node_as_slices(discovered.topology)
        for device in item["spec"].get("devices") or ()
    ]
    return {device["name"] for device in listed if device["attributes"]["type"]["string"] in ("gpu", "mig")}
