"""Partitions share the media engines of their GPU as nvml.h says, on products that give them out in several ways."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver.device_sharing import mig_instances
from dra_driver.probe import nvml, roots
from scheduler.core.model import devices
from tests.driver import host
from tests.driver.hardware import library, machine

PROFILES = {
    name: devices.MigProfile(
        f"{slices}g.{24 * slices}gb{suffix}", number, slices, slices, starts, count, 24_000 * slices
    )
    for number, (name, slices, suffix, starts, count) in enumerate(
        [
            ("plain", 1, "", (0, 1, 2, 3), 4),
            ("graphics", 1, "+gfx", (0, 1, 2, 3), 4),
            ("flow", 1, "+me", (0, 1, 2, 3), 1),
            ("all", 1, "+me.all", (0, 1, 2, 3), 1),
            ("none", 1, "-me", (0, 1, 2, 3), 4),
            ("half", 2, "", (0, 2), 2),
        ],
        start=20,
    )
}
"""Of a product with four slices, such as the RTX PRO 6000 Blackwell."""


@pytest.fixture
def probe(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[nvml.NvmlProbe]:
    whole = host.machine("l40s-8")
    model = replace(whole.gpus[0].model, compute_slices=4, mig=tuple(PROFILES.values()))
    node = replace(whole, gpus=(replace(whole.gpus[0], model=model, mig_enabled=True),), nics=(), nvlinks=())
    monkeypatch.setenv("MUSTER_NVML_STATE", str(machine.render(node, tmp_path)))
    probe = nvml.NvmlProbe(roots.Root(tmp_path), "node-a", library.folder() / library.NAME)
    yield probe
    probe.close()


@pytest.mark.parametrize(
    ("first", "second", "together"),
    [
        ("all", "plain", False),
        ("all", "graphics", False),
        ("all", "flow", False),
        ("all", "half", False),
        ("all", "none", True),
        ("flow", "plain", True),
        ("flow", "half", True),
        ("none", "plain", True),
        ("graphics", "plain", True),
    ],
)
def test_which_partitions_exist_beside_each_other(
    probe: nvml.NvmlProbe, first: str, second: str, together: bool
) -> None:
    (gpu,) = probe.discover().topology.gpus
    assert {profile.name for profile in gpu.model.mig} == {profile.name for profile in PROFILES.values()}
    probe.create_gpu_instance(gpu.uuid, PROFILES[first].profile_id, 0)
    if together:
        probe.create_gpu_instance(gpu.uuid, PROFILES[second].profile_id, 2)
    else:
        with pytest.raises(mig_instances.HardwareError, match="Insufficient Resources"):
            probe.create_gpu_instance(gpu.uuid, PROFILES[second].profile_id, 2)
