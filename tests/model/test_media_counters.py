"""The counters of MIG partitions allow beside each other what the hardware allows, as NVML's stand-in has it."""

import random
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver.device_sharing import mig_instances
from dra_driver.probe import nvml, roots
from scheduler.model import claims, devices
from scheduler.model.resource_slices import node_slices
from tests.driver import host
from tests.hardware import library, machine

FULL = {"1g.24gb": (14, 4), "2g.48gb": (5, 2), "4g.96gb": (0, 1)}
OTHERS = {
    "1g.24gb+me": (21, 1),
    "1g.24gb+gfx": (47, 4),
    "2g.48gb+gfx": (35, 2),
    "4g.96gb+gfx": (32, 1),
    "1g.24gb+me.all": (65, 1),
    "2g.48gb+me.all": (64, 1),
    "1g.24gb-me": (67, 4),
    "2g.48gb-me": (66, 2),
}


def profiles(*suffixes: str, width: int = 3) -> tuple[devices.MigProfile, ...]:
    """The profiles of an RTX PRO 6000 Blackwell without a suffix, and with some.

    ``nvidia-smi mig -lgipp`` lists the placements ``{0,3,6,9}:3``, ``{0,6}:6`` and ``{0}:12`` for it.
    """
    starts = tuple(range(0, 4 * width, width))
    table = FULL | {name: row for name, row in OTHERS.items() if name.endswith(suffixes)}
    return tuple(
        devices.MigProfile(name, number, int(name[0]), width * int(name[0]), starts[:: int(name[0])], count, 24_000)
        for name, (number, count) in table.items()
    )


@pytest.mark.parametrize("suffixes", [("+me", "+gfx"), ("+me.all",), ("-me",), ("+me", "+gfx", "+me.all", "-me")])
@pytest.mark.parametrize("width", [1, 3])
def test_partitions_are_published_as_the_hardware_cuts_them(
    suffixes: tuple[str, ...], width: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    whole = host.machine("l40s-8")
    model = replace(whole.gpus[0].model, compute_slices=4, mig=profiles(*suffixes, width=width))
    gpu = replace(whole.gpus[0], model=model, mig_enabled=True)
    node = replace(whole, gpus=(gpu,), nics=(), nvlinks=())
    monkeypatch.setenv("MUSTER_NVML_STATE", str(machine.render(node, tmp_path)))
    published = [entry for part in node_slices.encode(node) for entry in part["spec"].get("devices", ())]
    drawn = {
        entry["name"]: frozenset(entry["consumesCounters"][0]["counters"])
        for entry in published
        if entry.get("consumesCounters")
    }
    probe = nvml.NvmlProbe(roots.Root(tmp_path), "node-a", library.folder() / library.NAME)
    parts, draw = list(claims.partitions_of(gpu)), random.Random(7)
    for _ in range(60):
        used: set[str] = set()
        made = []
        for part in draw.sample(parts, len(parts)):
            room = not used & drawn[part.name]
            try:
                made.append(probe.create_gpu_instance(gpu.uuid, part.profile.profile_id, part.start))
            except mig_instances.HardwareError:
                assert not room, f"{part.name} does not fit beside {used}"
            else:
                assert room, f"{part.name} fits beside {used}"
                used |= drawn[part.name]
        for instance in made:
            probe.destroy_gpu_instance(instance)
    probe.close()
