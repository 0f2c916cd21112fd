"""A card is one device, under the function that programs use, with all its nodes; else it is not published."""

import fcntl
import os
import shutil
from pathlib import Path

import pytest
import structlog

from dra_driver.containers import function_nodes
from dra_driver.device_sharing import mig_instances
from dra_driver.devices import inventories, known_devices, naming
from dra_driver.probe import host, pci, probes, roots
from scheduler.core.model.resource_slices import node_slices
from tests.core.model import api_limits
from tests.driver.hardware import hosts

VENDORS = {
    "10ee": hosts.Host.alveo,
    "1da3": hosts.Host.habana,
    "1d0f": hosts.Host.neuron,
    "1e52": hosts.Host.tenstorrent,
    "1002": hosts.Host.instinct,
    "1ae0": hosts.Host.tpu,
}
FIRST, SECOND = "0000:33:00.0", "0000:b4:00.0"


@pytest.mark.parametrize("ids", pci.mapping())
def test_two_cards_of_every_row_are_two_devices_with_their_own_nodes(node: hosts.Host, ids: str) -> None:
    addresses = ("0000:33:00.1", "0000:b4:00.1") if ids.startswith("10ee") else (FIRST, SECOND)
    wanted = {address: VENDORS[ids[:4]](node, address, ids) for address in addresses}
    found = node.discover()
    assert {card.pci_bus_id: node.given(card.pci_bus_id) for card in found.topology.accelerators} == wanted
    assert (found.left_out, found.problems) == ((), ())
    slices = node_slices.encode_node_as_slices(naming.merged(found.topology, known_devices.KnownNode()).machine)
    api_limits.check_pool(slices, 37)
    assert [device["name"] for device in slices[0]["spec"]["devices"]] == ["accelerator-0", "accelerator-1"]


def test_the_rows_of_alveo_cards_are_the_user_functions_of_xrt() -> None:
    assert {ids[5:] for ids in pci.mapping() if ids.startswith("10ee")} == {"5001", "5005", "500d", "5021", "505d"}


def test_a_partitioned_instinct_brings_the_render_nodes_of_its_partitions_alone(node: hosts.Host) -> None:
    cards = {FIRST: 8, SECOND: 2, "0001:33:00.0": 4}
    wanted = {address: node.instinct(address, "1002:74a1", partitions) for address, partitions in cards.items()}
    assert {address: node.given(address) for address in cards} == wanted
    assert len(wanted[FIRST]) == 9


@pytest.mark.parametrize(("kind", "stem"), [("accel", "accel/accel"), ("habanalabs", "hl")])
def test_a_gaudi_under_an_older_driver_is_found_by_its_address(node: hosts.Host, kind: str, stem: str) -> None:
    for number, address in enumerate((SECOND, FIRST)):
        node.function(address, "1da3:1020")
        for path in (f"{stem}{number}", f"{stem}_controlD{number}"):
            node.node(hosts.VIRTUAL, kind, Path(path).name, path)
            node.put(f"{hosts.VIRTUAL}/{kind}/{Path(path).name}/pci_addr", address)
    assert node.given(FIRST) == {f"{stem}1", f"{stem}_controlD1"}


def test_a_neuron_that_does_not_tell_its_address_is_not_guessed(node: hosts.Host) -> None:
    node.neuron(FIRST, "1d0f:7164")
    node.neurons.clear()
    assert node.given(FIRST) == {"neuron15"}, "one card and one node"
    node.neurons["silent"] = ""
    second = node.neuron(SECOND, "1d0f:7164")
    found = node.discover()
    assert [node.given(card.pci_bus_id) for card in found.topology.accelerators] == [second]
    assert [each.pci_bus_id for each in found.left_out] == [FIRST]


def test_a_neuron_is_asked_as_its_driver_expects(monkeypatch: pytest.MonkeyPatch) -> None:
    assert function_nodes.neuron_address(Path(os.devnull)) == "", "it knows no such ioctl"

    def ioctl(descriptor: int, request: int, argument: bytearray) -> None:
        assert fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_WRONLY
        assert request == 2 << 30 | 8 << 16 | ord("N") << 8 | 106, "_IOR('N', 106, a pointer)"
        assert argument == bytes(16)
        argument[4:14] = bytes((1, 0, 0, 0, 0xA0, 0, 0, 0, 0x1C, 2))

    monkeypatch.setattr(fcntl, "ioctl", ioctl)
    assert function_nodes.neuron_address(Path(os.devnull)) == "0001:a0:1c.2"


def test_cards_that_share_an_iommu_group_are_not_published(node: hosts.Host) -> None:
    for address, group in ((FIRST, 3), (SECOND, 3), ("0000:c0:00.0", 4)):
        node.tpu(address, "1ae0:006f", group)
    assert [card.pci_bus_id for card in node.discover().topology.accelerators] == ["0000:c0:00.0"]


def test_a_gaudi_with_network_ports_alone_is_neither_accelerator_nor_nic(node: hosts.Host) -> None:
    node.habana(FIRST, "1da3:1020")
    (node.root / "dev/accel/accel0").unlink()
    found = node.discover()
    assert (found.topology.accelerators, found.topology.nics) == ((), ())
    assert "has no device node" in found.problems[0] and "accel/accel0" in found.problems[0]


async def test_a_card_is_published_once_its_kernel_driver_is_loaded(node: hosts.Host) -> None:
    own = node.function(FIRST, "1e52:401e")
    node.tenstorrent(SECOND, "1e52:401e")
    with structlog.testing.capture_logs() as logs:
        inventory = await inventories.Inventory.take(node.probe())
    [left] = inventory.discovered.left_out
    assert (left.kind, left.pci_bus_id, left.reason) == ("accelerator", FIRST, probes.Reason.NO_DEVICE_NODES)
    assert [(row["problem"], row["remedy"]) for row in logs] == [(left.message, left.remedy)]
    assert [card.pci_bus_id for card in inventory.published.accelerators] == [SECOND]
    node.node(own, "tenstorrent", "tenstorrent!1", "tenstorrent/1")
    await inventory.refresh()
    names = {card.pci_bus_id: card.device_name for card in inventory.published.accelerators}
    assert names == {SECOND: "accelerator-0", FIRST: "accelerator-1"}


def test_a_copy_of_sysfs_alone_shows_every_card(node: hosts.Host) -> None:
    node.instinct("0002:00:00.0", "1002:74b5")
    node.tpu(FIRST, "1ae0:006f")
    shutil.rmtree(node.root / "dev")
    assert [card.model for card in node.discover().topology.accelerators] == ["TPU-v6e", "MI300X"]


def test_a_gaudi_keeps_the_name_that_a_release_gave_its_function(node: hosts.Host) -> None:
    node.habana(FIRST, "1da3:1020")
    node.connectx((SECOND, 0, ""), "mlx5_0", 100)
    before = known_devices.KnownNode(None, {FIRST: "nic-0", SECOND: "nic-1"})
    after = naming.merged(node.discover().topology, before)
    assert after.names == before.names
    api_limits.check_pool(node_slices.encode_node_as_slices(after.machine), 37)


def test_unknown_accelerators_are_named_and_other_functions_are_not(node: hosts.Host) -> None:
    node.function(FIRST, "8086:0b30")
    node.function(SECOND, "1ae0:0fff", kind="0xff0000")
    node.function("0000:c0:00.0", "10ec:525a", kind="0xff0000")  # a card reader
    node.function("0000:c1:00.0", "1ae0:001f", kind="0x010802")  # a disk
    node.link(f"{node.function('0000:33:01.0', '8086:0b31')}/physfn", f"sys/bus/pci/devices/{FIRST}")
    found = node.discover()
    assert [(each.name, each.pci_bus_id) for each in found.left_out] == [("8086:0b30", FIRST), ("1ae0:0fff", SECOND)]
    assert "--accelerators" in found.left_out[0].message
    assert (found.topology.accelerators, found.problems) == ((), ())
    with pytest.raises(mig_instances.HardwareError, match=f"accelerator 8086:0b30 at {FIRST} is not published"):
        host.probe(roots.Root(node.root), "node", node.root / "no-library")
