"""A driver that is updated goes on with what the released one left on the node."""

import json
import shutil
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from dra_driver.claims import checkpoints, prepared_claims
from dra_driver.commands.diagnosis import recordings
from dra_driver.devices import known_devices
from dra_driver.health import clearing, kept, taints
from tests.driver import conftest, host
from tests.released import stored


@pytest.fixture
def folder(release: Path) -> Path:
    """The folder of the released driver."""
    return release / "driver"


@pytest.fixture
def node(folder: Path, short_folder: Path) -> conftest.Node:
    """A node with the folder of the released driver, and the MIG instances that it made."""
    made = conftest.Node(short_folder / "n", host.machine(mig_gpus=(7,)))
    made.plugins.mkdir(parents=True, exist_ok=True)
    shutil.copytree(folder, made.plugins, dirs_exist_ok=True)
    shutil.copy(folder / "hardware.json", made.root)
    for row in json.loads((folder / "hardware.json").read_text()):
        instance = made.root / f"proc/driver/nvidia/capabilities/gpu7/mig/gi{row['gpu_instance']}"
        (instance / "ci0").mkdir(parents=True)
        (instance / "access").write_text("DeviceFileMinor: 710\n")
        (instance / "ci0/access").write_text("DeviceFileMinor: 711\n")
    return made


short_folder = conftest.short_folder


def test_the_checkpoint_has_a_claim_of_every_kind(folder: Path) -> None:
    path = folder / "checkpoint.json"
    claims = checkpoints.decode(path.read_bytes(), path).claims
    assert list(stored.differences(claims, json.loads(path.read_text())["contents"]["claims"])) == []
    devices = [device for claim in claims.values() for device in claim.devices]
    kinds = Counter(device.kind for device in devices)
    assert kinds == {prepared_claims.Kind.GPU: 7, prepared_claims.Kind.MIG: 2, prepared_claims.Kind.NIC: 1}
    assert sorted(device.milli for device in devices if device.share_id) == [300, 700]
    assert sum(claim.mps is not None for claim in claims.values()) == 1
    assert sum(device.time_slices is not None for device in devices) == 1


async def test_the_driver_goes_on_with_every_claim_and_gives_all_back(folder: Path, node: conftest.Node) -> None:
    claims_text, hardware = json.loads((folder / "claims.json").read_text()), (node.root / "hardware.json").read_text()
    claims = {kind: node.claims.add(claim) for kind, claim in claims_text["objects"].items()}
    async with node.driver() as running, node.kubelet() as calls:
        for kind, reference in claims.items():
            answer = (await calls.prepare(reference))[reference.uid]
            devices = [[*d.request_names, d.pool_name, d.device_name, *d.cdi_device_ids] for d in answer.devices]
            assert (answer.error, devices) == ("", claims_text["answers"][kind]), kind
        assert (node.root / "hardware.json").read_text() == hardware, "what runs on the partitions would be lost"
        assert running.state.parts.store.read().claims.keys() == {reference.uid for reference in claims.values()}
        for reference in claims.values():
            assert (await calls.unprepare(reference))[reference.uid] == ""
        assert not running.state.parts.store.read().claims
    assert json.loads((node.root / "hardware.json").read_text()) == []


def test_devices_keep_their_names(folder: Path, tmp_path: Path) -> None:
    shutil.copy(folder / known_devices.FILE, tmp_path)
    before = (tmp_path / known_devices.FILE).read_bytes()
    known = known_devices.File(tmp_path).change(lambda known: known)
    assert list(stored.differences(known, json.loads(before))) == []
    assert known.machine == known_devices.published(tmp_path)
    assert known.machine is not None and len(known.machine.gpus) == 8 and len(known.names) >= 8
    assert not list(tmp_path.glob("*.corrupt"))


def test_faults_last_over_the_update_with_their_times(folder: Path, tmp_path: Path) -> None:
    shutil.copytree(folder, tmp_path, dirs_exist_ok=True)
    written = json.loads((folder / kept.FILE).read_text())
    health = kept.Faults(tmp_path / kept.FILE, written["boot_id"]).read()
    assert {uuid: len(report.faults) for uuid, report in health.items()} == {
        u: len(f) for u, f in written["faults"].items()
    }
    for uuid, report in health.items():
        assert list(stored.differences(list(report.faults.values()), written["faults"][uuid])) == []
    for uuid, earlier in written.get("earlier", {}).items():
        assert (health[uuid].ecc_uncorrected, sorted(health[uuid].links), health[uuid].fabric) == tuple(
            earlier.values()
        )
    later = {
        uuid: replace(report, faults={key: replace(fault, since_s=2e9) for key, fault in report.faults.items()})
        for uuid, report in health.items()
    }
    files = kept.Files(kept.Faults(tmp_path / kept.FILE, written["boot_id"]), taints.Times(tmp_path / taints.FILE))
    added = {taint["timeAdded"] for some in files.keep(later).values() for taint in some}
    assert added <= set(json.loads((folder / taints.FILE).read_text()).values())
    (request,) = clearing.RequestFolder(tmp_path / clearing.FOLDER).all()
    assert list(stored.differences(request, json.loads(next(folder.glob("clear/*")).read_text()))) == []


@stored.having("driver/recording.json")
def test_a_recording_of_verify_replays(release: Path) -> None:
    recording = recordings.read(release / "driver/recording.json")
    found, summary = recordings.replay(recording)
    assert len(found.topology.gpus) == 4 and list(stored.differences(summary, recording.summary)) == []
