"""What the driver does to hardware that is not its own: foreign MIG instances, and a node on which it stands by."""

import json
import shutil
from dataclasses import replace

import pytest

from dra_driver import offers, ownership
from dra_driver.claims import checkpoints
from dra_driver.device_sharing import mig_records
from dra_driver.kubelet import instances, sockets
from tests.driver import host, objects

SMALL, LARGE, APART = "gpu-7-mig-1g10gb-19-6", "gpu-7-mig-3g40gb-9-4", "gpu-7-mig-3g40gb-9-0"
PLUGIN = ownership.Ownership((ownership.Cause(ownership.Kind.RESOURCES, ownership.PLUGIN, ("nvidia.com/gpu",)),))
ADOPT = ownership.Ownership(adopts_mig_instances=True)
SLICED = objects.config(
    objects.gpu_config(sharing={"strategy": "TimeSlicing", "timeSlicingConfig": {"interval": "Long"}})
)
MPS = objects.config(objects.gpu_config(sharing={"strategy": "MPS"}))


class Rig:
    """A node with GPU 7 in MIG mode, whose driver a test restarts and whose owner it changes."""

    def __init__(self, node):
        self.node, self.decision, self.removals = node, ownership.Ownership(), []
        self.gpu = node.machine.gpus[7]
        self.driver = None

    async def restart(self):
        await self.stop()
        node = self.node
        parts = replace(
            host.parts(node.root, node.machine, node.claims, hardware=node.hardware), decision=self._decided
        )
        own = sockets.of_instance(host.DRIVER, node.registry, node.plugins, "")
        hooks = instances.Hooks(note=lambda reason, message: self.removals.append((reason, message)))
        self.driver = instances.DriverInstance(parts, own, node.boot_id, None, hooks)
        await self.driver.start()
        await self.driver.recovery.sweep()

    async def stop(self):
        if self.driver is not None:
            await self.driver.stop()

    async def _decided(self):
        return self.decision

    def by_hand(self, profile_id, start):
        hardware = self.node.hardware
        return hardware.create_compute_instance(hardware.create_gpu_instance(self.gpu.uuid, profile_id, start))

    def instances(self):
        return self.node.hardware.instances(self.gpu.uuid)

    async def prepare(self, number, *devices, **more):
        reference = self.node.claims.add(objects.claim(number, *devices, **more))
        answer = (await self.driver.plugin.prepare([reference]))[reference.uid]
        return answer if isinstance(answer, str) else ""

    async def unprepare(self, number):
        reference = self.node.claims.add(objects.claim(number))
        return (await self.driver.plugin.unprepare([reference]))[reference.uid]

    def reboot(self):
        self.node.hardware.reboot()
        shutil.rmtree(self.node.cdi)
        (self.node.root / "proc/sys/kernel/random/boot_id").write_text("22222222-0000-0000-0000-000000000000\n")

    def as_released(self):
        """Make the files what the earlier releases write: no records of instances, no word of them in the checkpoint."""
        shutil.rmtree(self.node.plugins / mig_records.FOLDER)
        path = self.node.plugins / "checkpoint.json"
        contents = json.loads(path.read_text())["contents"]
        for entry in contents["claims"].values():
            del entry["mig_recorded"]
        text = json.dumps(contents)
        path.write_text(f'{{"version":1,"checksum":"{checkpoints._checksum(text.encode())}","contents":{text}}}')


@pytest.fixture
async def rig(make_node):
    made = Rig(make_node(mig_gpus=(7,)))
    await made.restart()
    yield made
    await made.stop()


@pytest.mark.parametrize("device", [LARGE, SMALL, "gpu-7"], ids=["the same", "overlapping", "whole"])
async def test_a_foreign_instance_survives_sweep_prepare_and_unprepare(rig, device):
    foreign = rig.by_hand(9, 4)
    await rig.restart()
    assert ownership.ADOPT_MIG_INSTANCES in await rig.prepare(1, device)
    assert await rig.prepare(2, APART) == ""
    assert (await rig.unprepare(1), await rig.unprepare(2)) == ("", "")
    await rig.restart()
    assert rig.instances() == [foreign] == await rig.driver.state.list_foreign_mig_instances(rig.gpu.uuid)
    assert not rig.removals, "the end of a claim's own instance is routine"


async def test_adopted_instances_are_removed_by_prepare_and_sweep(rig):
    rig.by_hand(9, 0)
    rig.by_hand(9, 4)
    rig.decision = ADOPT
    assert await rig.prepare(1, SMALL) == ""
    await rig.driver.recovery.sweep()
    assert [(instance.profile_id, instance.start) for instance in rig.instances()] == [(19, 6)]
    assert [ownership.ADOPT_MIG_INSTANCES in message for _, message in rig.removals] == [True, True]


async def test_a_lost_checkpoint_leaks_no_instance_and_takes_no_foreign_one(rig):
    foreign = rig.by_hand(9, 0)
    assert await rig.prepare(1, SMALL) == ""
    rig.node.claims.objects.clear()
    (rig.node.plugins / "checkpoint.json").unlink()
    await rig.restart()
    assert rig.instances() == [foreign] and len(rig.removals) == 1


@pytest.mark.parametrize("lost", [False, True])
async def test_the_instances_of_an_earlier_release_s_claims_stay_musters(rig, lost):
    assert await rig.prepare(1, SMALL) == ""
    before = rig.instances()
    rig.as_released()
    if lost:
        (rig.node.plugins / "checkpoint.json").unlink()
    await rig.restart()
    assert await rig.prepare(1, SMALL) == "" and rig.instances() == before
    assert await rig.driver.state.list_foreign_mig_instances(rig.gpu.uuid) == []
    assert await rig.unprepare(1) == "" and rig.instances() == []


async def test_an_instance_that_another_owner_makes_in_the_same_place_after_a_reboot_is_foreign(rig):
    assert await rig.prepare(1, LARGE) == ""
    rig.reboot()
    foreign = rig.by_hand(9, 4)
    rig.decision = PLUGIN
    await rig.restart()
    assert await rig.unprepare(1) == ""
    rig.decision = ownership.Ownership()
    await rig.restart()
    assert rig.instances() == [foreign]


@pytest.mark.proof
@pytest.mark.parametrize("decision", [PLUGIN, ownership.UNOBSERVED])
@pytest.mark.parametrize("lost", [False, True])
async def test_standing_by_it_keeps_its_claims_takes_no_new_one_and_changes_nothing(rig, decision, lost):
    earlier = [(1, SMALL, []), (2, "gpu-0", [SLICED]), (3, "gpu-1", [MPS])]
    for number, device, configs in earlier:
        assert await rig.prepare(number, device, configs=configs) == ""
    rig.by_hand(9, 0)
    before = rig.instances(), (rig.node.root / "smi.log").read_text()
    rig.decision = replace(decision, adopts_mig_instances=True)
    if lost:
        (rig.node.plugins / "checkpoint.json").unlink()
    await rig.restart()
    for number, device, configs in earlier:
        assert await rig.prepare(number, device, configs=configs) == ""
    for device in ("gpu-2", "gpu-7-mig-1g10gb-19-4"):
        assert decision.message in await rig.prepare(4, device)
    assert (rig.instances(), (rig.node.root / "smi.log").read_text()) == before
    assert [await rig.unprepare(number) for number in (1, 2, 3, 4)] == [""] * 4
    assert [instance.start for instance in rig.instances()] == [0]


async def test_what_a_reboot_took_is_restored_only_once_the_node_is_musters(rig):
    assert (await rig.prepare(1, SMALL), await rig.prepare(2, "gpu-0", configs=[SLICED])) == ("", "")
    rig.reboot()
    (rig.node.root / "smi.log").unlink()
    rig.decision = PLUGIN
    await rig.restart()
    assert "stands by" in await rig.prepare(1, SMALL)
    assert not rig.instances() and not (rig.node.root / "smi.log").exists()
    rig.decision = ownership.Ownership()
    await rig.driver.recovery.mend()
    assert len(rig.instances()) == 1 and "--set-timeslice=3" in (rig.node.root / "smi.log").read_text()


async def test_a_foreign_instance_occupies_its_slices_the_media_engine_and_the_whole_gpu(rig):
    media = next(profile for profile in rig.gpu.model.mig if "+me" in profile.name)
    names = set(offers.occupied(rig.gpu, [rig.by_hand(media.profile_id, 6)]))
    assert {"gpu-7", SMALL, LARGE, rig.gpu.partition_device_name(media, 0)} <= names
    assert not names & {APART, "gpu-7-mig-1g10gb-19-5"}
