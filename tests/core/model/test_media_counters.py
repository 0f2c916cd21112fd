"""The counters of MIG partitions allow beside each other what the hardware allows, as NVML's stand-in has it."""

import random
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver.device_sharing import mig_instances
from dra_driver.probe import nvml, roots
from scheduler.core.model import claims
from scheduler.core.model.resource_slices import node_slices
from tests.driver import host
from tests.driver.hardware import library, machine
from tests.support.media_profiles import profiles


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
    published = [entry for part in node_slices.encode_node_as_slices(node) for entry in part["spec"].get("devices", ())]
    drawn = {
        entry["name"]: frozenset(entry["consumesCounters"][0]["counters"])
        for entry in published
        if entry.get("consumesCounters")
    }
    probe = nvml.NvmlProbe(roots.Root(tmp_path), "node-a", library.folder() / library.NAME)
    parts, draw = list(claims.possible_mig_partitions(gpu)), random.Random(7)
    for _ in range(60):
        used: set[str] = set()
        made = []
        for part in draw.sample(parts, len(parts)):
            room = not used & drawn[part.device_name]
            try:
                made.append(probe.create_gpu_instance(gpu.uuid, part.profile.profile_id, part.start))
            except mig_instances.HardwareError:
                assert not room, f"{part.device_name} does not fit beside {used}"
            else:
                assert room, f"{part.device_name} fits beside {used}"
                used |= drawn[part.device_name]
        for instance in made:
            probe.destroy_gpu_instance(instance)
    probe.close()
