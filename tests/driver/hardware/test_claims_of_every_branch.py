"""Whole GPUs, partitions and shared GPUs are prepared and given back on every machine, with the library of every branch."""

import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from dra_driver.claim_lifecycle import claim_owner
from scheduler.core.model import claims
from tests.driver import host, objects
from tests.driver.hardware import sysfs
from tests.driver.hardware.capability_files import made
from tests.support.probe_rigs import (
    EVERY,
    KINDS,
    Rig,
    host_files,  # noqa: F401  a fixture
    rig,  # noqa: F401  a fixture
)

SLICES = {"strategy": "TimeSlicing", "timeSlicingConfig": {"interval": "Short"}}
MPS = {"strategy": "MPS"}


async def prepared(
    owner: claim_owner.ClaimOwner,
    api: host.Claims,
    root: Path,
    number: int,
    devices: Sequence[Any],
    sharing: object = None,
) -> list[str]:
    """Prepare a claim and return the device nodes of its devices."""
    configs = [objects.config(objects.gpu_config(sharing=sharing))] if sharing else []
    reference = api.add(objects.claim(number, *devices, configs=configs))
    await owner.prepare(reference, await owner.fetch_claim(reference))
    (path,) = (root / "var/run/cdi").glob(f"*{reference.uid}*")
    edits = [device["containerEdits"] for device in json.loads(path.read_text())["devices"]]
    return sorted(node["path"] for edit in edits for node in edit.get("deviceNodes", ()))


@EVERY
@KINDS
async def test_claims_are_prepared_and_given_back(
    kind: str,
    branch: int,
    rig: Callable[..., Rig],  # noqa: F811
    tmp_path: Path,
) -> None:
    node = rig(kind, branch, range(1))
    machine = replace(node.probe.discover().topology, name="node-a")
    root, api = tmp_path / "host", host.Claims()
    host.lay_out(root, machine)
    cut, first, second = machine.gpus[0], machine.gpus[-1], machine.gpus[-2]
    owner = claim_owner.ClaimOwner(host.parts(root, machine, api, hardware=node.probe))
    assert await prepared(owner, api, root, 1, [first.name], SLICES) == [f"/dev/nvidia{first.index}"]
    for number in (2, 3):
        share = objects.share(second.name, f"share-{number}", 500)
        assert await prepared(owner, api, root, number, [share], MPS) == [f"/dev/nvidia{second.index}"]
    if cut.model.mig:
        for number in range(1, 15):
            sysfs._capability(made(root, 0, number) / "access", 2 * number)
            sysfs._capability(made(root, 0, number) / "ci0/access", 2 * number + 1)
        part = min(claims.possible_mig_partitions(cut), key=lambda part: (part.profile.memory_slices, part.start))
        nodes = await prepared(owner, api, root, 4, [part.device_name])
        assert nodes[-1] == "/dev/nvidia0" and len(nodes) == 3
        (instance,) = node.probe.instances(cut.uuid)
        assert (instance.start, instance.size) == (part.start, part.profile.memory_slices)
    for uid in list(owner.parts.store.read().claims):
        await owner.unprepare(uid)
    assert not node.probe.instances(cut.uuid) and not list((root / "var/run/cdi").glob("*"))
    modes = (root / "smi.log").read_text().splitlines()
    assert f"compute-policy -i {first.uuid} --set-timeslice=0" in modes and modes[-1] == f"-i {second.uuid} -c DEFAULT"
    await owner.close()
