"""Writes the files of the DRA driver."""

import dataclasses
import shutil
import tempfile
from pathlib import Path

import pytest

from dra_driver.devices import inventories, known_devices
from dra_driver.health import clearing, kept, model, taints
from dra_driver.probe import probes
from scheduler.core.model import names
from tests.driver import conftest, objects
from tests.driver.commands.diagnosis import test_verify
from tests.released.writers.files import put_json

SHARED = objects.gpu_config(sharing={"strategy": "MPS", "mpsConfig": {"defaultActiveThreadPercentage": 40}})


SLICED = objects.gpu_config(sharing={"strategy": "TimeSlicing", "timeSlicingConfig": {"interval": "Long"}})


PLACE = {names.GANG: "gang-train", names.PLANNED_RANK: "1", names.PLANNED_SIZE: "2"}


PREPARED = {
    "whole": objects.claim(1, "gpu-3", "gpu-0", annotations=PLACE),
    "mig": objects.claim(2, "gpu-7-mig-2g20gb-14-4", "gpu-7-mig-1g10gb-19-0"),
    "share-a": objects.claim(3, objects.share("gpu-2", "a", 300)),
    "share-b": objects.claim(4, objects.share("gpu-2", "b", 700)),
    "mps": objects.claim(5, "gpu-4", configs=[objects.config(SHARED)]),
    "time-slices": objects.claim(6, "gpu-5", configs=[objects.config(SLICED)]),
    "nic": objects.claim(7, "nic-0", "gpu-1"),
}


async def write_driver(out: Path) -> None:
    """Prepare a claim of every kind on one node, and keep its folder as a stopped driver leaves it."""
    out.mkdir(parents=True)
    with tempfile.TemporaryDirectory(prefix="m-") as short:
        node = conftest.Node(Path(short) / "n", conftest.host.machine(mig_gpus=(7,)))
        answers = {}
        async with node.driver(), node.kubelet() as calls:
            for kind, claim in PREPARED.items():
                reference = node.claims.add(claim)
                answer = (await calls.prepare(reference))[reference.uid]
                assert not answer.error, f"{kind}: {answer.error}"
                answers[kind] = [
                    [*d.request_names, d.pool_name, d.device_name, *d.cdi_device_ids] for d in answer.devices
                ]
            shutil.copy(node.plugins / "checkpoint.json", out)
        shutil.copy(node.root / "hardware.json", out)
        put_json(out / "claims.json", {"objects": PREPARED, "answers": answers, "boot_id": node.boot_id})

        class Probe:
            def discover(self) -> probes.Discovered:
                return probes.Discovered(node.machine)

        await inventories.Inventory.take(Probe(), known_devices.File(out))
        (out / "devices.lock").unlink()
        uuids = [gpu.uuid for gpu in node.machine.gpus]
        health = {uuid: model.Health(uuid, {}) for uuid in uuids}
        for i, kind in enumerate(("xid", "unavailable", *model.EVENT_FAULTS)):
            uuid = uuids[i % len(uuids)]
            health[uuid] = model.event(health[uuid], probes.Event(uuid, kind, 79), 1_700_000_000 + i)
        health[uuids[7]] = model.event(health[uuids[7]], probes.Event(uuids[7], "xid", 94), 1_700_000_100, (4, 2))
        health[uuids[1]] = dataclasses.replace(
            health[uuids[1]], ecc_uncorrected=3, links=frozenset({0, 5}), fabric=True
        )
        files = kept.Files(kept.Faults(out / kept.FILE, node.boot_id), taints.Times(out / taints.FILE))
        files.keep(health)
        clearing.RequestFolder(out / clearing.FOLDER).ask(uuids[0])


def write_recording(out: Path) -> None:
    """Write the recording of ``muster-dra-driver verify`` on a mock of a machine."""
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        rented = test_verify.Rented(Path(folder), patched)
        assert rented.verify()[0]["proved"]
        out.mkdir(exist_ok=True)
        shutil.copy(rented.output, out / "recording.json")
