"""Which NICs of real machines are published, and which of them a GPU gets."""

import json
import os
from collections.abc import Callable
from dataclasses import replace

import pytest
import structlog

from dra_driver.devices import inventories, known_devices
from dra_driver.health import source
from dra_driver.probe import probes
from scheduler.core.model import nodes, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from scheduler.core.placement import bandwidths, device_choice
from scheduler.core.snapshot import demands, shapes, snapshots
from tests.core.model import api_limits
from tests.core.placement import fleets, ties
from tests.driver.hardware import hosts

EIGHT = [f"ib{i}" for i in range(8)]
DOWN = [{"key": "gpu.muster.dev/link-down", "effect": "NoSchedule"}]


def scheduled(node: hosts.Host) -> nodes.NodeTopology:
    """Return a host as the scheduler reads it from valid slices."""
    slices = node_slices.encode_node_as_slices(node.discover().topology)
    api_limits.check_pool(slices, 37)
    return node_slices.decode_node_from_slices(slices)


def entries(machine: nodes.NodeTopology, form: node_slices.SliceFeatures | None = None) -> dict[str, dict]:
    return {
        entry["name"]: entry
        for item in node_slices.encode_node_as_slices(machine, 1, form)
        for entry in item["spec"]["devices"]
    }


def shape_of(machine: nodes.NodeTopology) -> shapes.NodeShape:
    return shapes.group_nodes_by_hardware((machine,))[0][0]


def planned(machine: nodes.NodeTopology, gpus: int, count: int = 1, taken: int = 0) -> list[str]:
    offered = sum(1 << nic.index for nic in machine.nics if nic.network != "host")
    mask = shape_of(machine).best_free_nic_mask(gpus, count, offered & ~taken)
    return [nic.name for nic in machine.nics if mask >> nic.index & 1]


def rails(machine: nodes.NodeTopology) -> list[str]:
    """Return the NIC of each GPU, on which the attribute and a plan agree."""
    published = entries(machine)
    by_rail = {published[nic.device_name]["attributes"]["rail"]["int"]: nic.name for nic in machine.nics}
    names = [by_rail[published[gpu.name]["attributes"]["rail"]["int"]] for gpu in machine.gpus]
    assert [planned(machine, 1 << gpu.index) for gpu in machine.gpus] == [[name] for name in names]
    return names


@pytest.mark.parametrize("front_end_gbps", [100, 400])
def test_azure_pairs_by_address_and_spares_the_front_end(node: hosts.Host, front_end_gbps: int) -> None:
    machine = scheduled(hosts.azure(node, front_end_gbps))
    assert rails(machine) == EIGHT[::-1]
    assert planned(machine, 0b1010, 2) == ["ib4", "ib6"]


@pytest.mark.parametrize(("gpu", "state", "gbps"), [(0, "1: DOWN", 10), (3, "1: DOWN", 10), (2, "4: ACTIVE", 200)])
def test_a_bad_port_on_azure_shifts_no_other_pair(node: hosts.Host, gpu: int, state: str, gbps: int) -> None:
    wanted = EIGHT[::-1]
    hosts.azure(node).port(wanted.pop(gpu), state, gbps)
    names = rails(scheduled(node))
    assert names.pop(gpu) in wanted[:3], "another rail of its NUMA node"
    assert names == wanted


def test_both_gpus_of_a_p4d_bus_get_its_efa(node: hosts.Host) -> None:
    machine = scheduled(hosts.p4d(node))
    assert rails(machine) == [f"efa{gpu // 2}" for gpu in range(8)]
    assert [(nic.name, nic.link_layer) for nic in machine.nics] == [(f"efa{i}", "Unknown") for i in range(4)]


@pytest.mark.parametrize("switches", [True, False])
def test_each_gpu_of_a_p5_gets_its_four_efas(node: hosts.Host, switches: bool) -> None:
    machine = scheduled(hosts.p5(node, switches))
    assert rails(machine) == [f"efa{4 * gpu}" for gpu in range(8)]
    for gpu in range(8):
        assert planned(machine, 1 << gpu, 4) == [f"efa{4 * gpu + i}" for i in range(4)]
    assert node.discover().problems == (), "32 EFAs beside ENAs are not too many"


def test_functions_for_management_are_not_published(node: hosts.Host) -> None:
    hosts.hgx(node, "hgx-b200").onboard(("0000:0b:00.0", 0, ""), "eno1")
    for i in range(4):
        node.put(f"{node.connectx((f'0000:05:00.{i}', 0, ''), f'mlx5_{i}', 100)}/vpd", "SMDL=SW_MNG")
    found = node.discover()
    assert [nic.name for nic in found.topology.nics] == EIGHT
    reasons = {f"mlx5_{i}": probes.Reason.MANAGEMENT for i in range(4)} | {"eno1": probes.Reason.HOST_NETWORK}
    assert {each.name: each.reason for each in found.left_out} == reasons
    assert found.problems == ()


def test_a_slower_nic_is_no_rail_even_beside_a_gpu(node: hosts.Host) -> None:
    node.gpus("a100-pcie-pairs", [(f"0000:{bus:02x}:01.0", 0, "") for bus in (0, 0x40, 0x80, 0xC0)])
    node.connectx(("0000:00:02.0", 0, ""), "mlx5_0", 25, "Ethernet")
    node.connectx(("0000:c0:02.0", 0, ""), "mlx5_1", 200)
    machine = scheduled(node)
    assert rails(machine) == ["mlx5_1"] * 4
    assert [nic.network for nic in machine.nics] == ["host", "rail"]
    assert shape_of(machine).inter_node_mb_s(0b1) == 24_000, "the rail, through the slot"


@pytest.mark.parametrize("distinct", [False, True])
def test_a_constraint_is_met_with_a_rail_where_it_can_be(node: hosts.Host, distinct: bool) -> None:
    node.gpus("a100-pcie-pairs", [(f"0000:{bus:02x}:01.0", 0, "") for bus in (0, 0x40, 0x80, 0xC0)])
    node.connectx(("0000:40:02.0", 0, ""), "mlx5_0", 25, "Ethernet")
    node.connectx(("0000:c0:02.0", 0, ""), "mlx5_1", 200)
    fleet = fleets.fleet({"node": ("", "")}, {"node": replace(scheduled(node), cpu_milli=1000, memory_mib=1024)})
    snapshot = snapshots.empty(fleet)
    snapshot.take(snapshots.Grant(0, 0b1010 if distinct else 0b0101, 1000))
    pod = ties.tied(requests.PodRequest(gpus=1, nics=1), ties.Tie("pcie_root", distinct), fleet.nodes)
    [grant] = device_choice.choose_devices_on_node(
        snapshot, demands.compile_pod_request(fleet, pod), 0, 1, "best-subset"
    )
    assert grant.nic_mask == 0b10


def test_a_node_without_rdma_offers_all_its_nics_and_the_fastest_first(node: hosts.Host) -> None:
    node.gpus("a100-pcie-pairs", [(f"0000:{bus:02x}:01.0", 0, "") for bus in (0, 0x40, 0x80, 0xC0)])
    for slot, (mbps, state) in enumerate(((1000, "up"), (0xFFFFFFFF, "unknown"), (-1, "down"), (25_000, "up"))):
        node.onboard((f"0000:00:1{slot}.0", 0, ""), f"eno{slot}", mbps, state)
    machine = scheduled(node)
    assert [(nic.gbps, nic.link_down) for nic in machine.nics] == [(1, False), (0, False), (0, True), (25, False)]
    assert rails(machine) == ["eno3"] * 4
    assert {nic.network for nic in machine.nics} == {"general"}
    assert planned(machine, 0b1, taken=0b1000) == ["eno0"]


@pytest.mark.parametrize("state", ["1: DOWN", "2: INIT", "3: ARMED"])
def test_a_port_that_carries_no_data_is_tainted_or_left_out(node: hosts.Host, state: str) -> None:
    hosts.hgx(node).port("ib2", state, 400)
    machine = scheduled(node)
    assert {name: entry["taints"] for name, entry in entries(machine).items() if "taints" in entry} == {"nic-2": DOWN}
    assert "ib2" not in rails(machine) + planned(machine, 0xFF, 7)
    for minor in (34, 35):
        without_taints = entries(machine, replace(node_slices.features_of_kubernetes_version(minor), taints=False))
        assert entries(machine).keys() - without_taints.keys() == {"nic-2"}


def test_a_nic_with_two_ports_counts_by_the_one_with_a_link(node: hosts.Host) -> None:
    node.connectx(("0000:05:00.0", 0, ""), "mlx4_0", 56)
    node.port("mlx4_0", "1: DOWN", 100)
    node.port("mlx4_0", "4: ACTIVE", 56, number=2)
    assert [(nic.gbps, nic.link_down) for nic in node.discover().topology.nics] == [(56, False)]


def test_a_node_without_any_link_has_no_rail_and_the_bandwidth_of_its_host(node: hosts.Host) -> None:
    hosts.hgx(node)
    for name in EIGHT:
        node.port(name)
    machine = scheduled(node)
    assert "rail" not in entries(machine)["gpu-0"]["attributes"]
    assert bandwidths.network_bandwidth_of_gpus(shape_of(machine), 0b1) == bandwidths.HOST_NETWORK_MB_S


async def test_links_are_followed_while_the_driver_runs(node: hosts.Host) -> None:
    probe = hosts.hgx(node).probe()
    inventory, published, health = await inventories.Inventory.take(probe), [], source.Source("node")
    inventory.add_listener(published.append)
    with structlog.testing.capture_logs() as logs:
        for state, gbps in (("1: DOWN", 10), ("4: ACTIVE", 400)):
            node.port("ib2", state, gbps)
            await inventory.refresh()
    probe.close()
    assert [entries(machine)["nic-2"].get("taints") for machine in published] == [DOWN, None]
    assert [row["interface"] for row in logs if "interface" in row] == ["ib2"]
    for machine, wanted in zip(published, (source.Health.UNHEALTHY, source.Health.HEALTHY), strict=True):
        health.update(machine, {}, {})
        assert [each.health for each in health.current() if each.device == "nic-2"] == [wanted]


def networks(inventory: inventories.Inventory, network: str = "rail") -> list[str]:
    return [nic.name for nic in inventory.published.nics if nic.network == network]


@pytest.mark.regression
async def test_the_front_end_does_not_become_a_rail_when_the_rails_fail(node: hosts.Host) -> None:
    probe = hosts.azure(node).probe()
    inventory = await inventories.Inventory.take(probe, known_devices.File(node.folder))
    for state, gbps in (("1: DOWN", 10), ("4: ACTIVE", 50)):
        for name in EIGHT:
            node.port(name, state, gbps)
        await inventory.refresh()
        restarted = await inventories.Inventory.take(probe, known_devices.File(node.folder))
        assert networks(inventory, "host") == networks(restarted, "host") == ["an0"]
    probe.close()


async def test_rails_that_come_up_late_replace_the_front_end(node: hosts.Host) -> None:
    hosts.azure(node)
    for name in EIGHT:
        node.port(name)
    probe = node.probe()
    inventory = await inventories.Inventory.take(probe)
    assert networks(inventory) == ["an0"]
    for name in EIGHT:
        node.port(name, "4: ACTIVE", 400)
    await inventory.refresh()
    probe.close()
    assert networks(inventory) == EIGHT


async def test_an_administrator_names_the_rails_while_the_driver_runs(node: hosts.Host) -> None:
    hosts.hgx(node).ethernet(f"sys/devices/{hosts.switch(0x80, 1)}/0000:84:00.0", "ibp132s0", 400_000)
    probe, patterns = node.probe(), [()]
    inventory = await inventories.Inventory.take(probe, known_devices.File(node.folder), lambda: patterns[-1])
    assert networks(inventory) == EIGHT
    patterns.append(("ib[01]", "0000:34:*", "ibp132s0"))
    await inventory.refresh()
    assert networks(inventory) == ["ib0", "ib1", "ib2", "ib7"]
    before_the_node_is_read = await inventories.Inventory.take(probe, known_devices.File(node.folder))
    assert networks(before_the_node_is_read) == networks(inventory)
    patterns.append(("none",))
    await inventory.refresh()
    probe.close()
    assert networks(inventory, "general") == EIGHT


@pytest.mark.parametrize(("dpus", "wanted"), [(2, 4), (6, 6)])
def test_dpus_as_fast_as_the_other_cards_are_rails_only_if_most_cards_are_dpus(
    node: hosts.Host, dpus: int, wanted: int
) -> None:
    node.gpus("a100-pcie-pairs", [(f"0000:{bus:02x}:01.0", 0, "") for bus in (0, 0x40, 0x80, 0xC0)])
    for i in range(6):
        own = node.function(f"0001:{i:02x}:00.0", "15b3:a2dc" if i >= 6 - dpus else "15b3:1021", kind="0x020000")
        node.rdma(own, f"mlx5_{i}", 400, "Ethernet")
    assert [nic.name for nic in scheduled(node).nics if nic.network == "rail"] == [f"mlx5_{i}" for i in range(wanted)]


async def test_a_nic_that_a_release_published_stays_while_a_prepared_claim_has_it(node: hosts.Host) -> None:
    node.onboard(("0000:05:00.0", 0, ""), "eno1")
    node.connectx(("0000:c5:00.0", 0, ""), "mlx5_0", 200)
    names = {"0000:05:00.0": "nic-0", "0000:c5:00.0": "nic-1"}
    (node.folder / known_devices.FILE).write_text(json.dumps({"machine": None, "names": names}))
    held = {"0000:05:00.0": "nic-0"}
    inventory = await inventories.Inventory.take(node.probe(), known_devices.File(node.folder, lambda: held))
    assert {nic.pci_bus_id: nic.device_name for nic in inventory.current().nics} == names
    held.clear()
    await inventory.refresh()
    assert [(nic.name, nic.device_name) for nic in inventory.published.nics] == [("mlx5_0", "nic-1")]


def test_nodes_of_released_drivers_are_planned_as_before(node: hosts.Host) -> None:
    slices = node_slices.encode_node_as_slices(hosts.azure(node).discover().topology)
    for device in slices[0]["spec"]["devices"]:
        device["attributes"] = {
            key: value for key, value in device["attributes"].items() if key[:4] not in ("link", "netw")
        }
    machine = node_slices.decode_node_from_slices(slices)
    assert [machine.nic_paired_with_gpu(gpu) for gpu in range(8)] == [0, 5, 6, 7, 1, 2, 3, 4]
    assert [planned(machine, 1 << gpu) for gpu in range(8)] == [["ib4"]] * 4 + [["ib0"]] * 4


def test_machines_that_pair_differently_have_different_shapes(node: hosts.Host) -> None:
    machine = scheduled(hosts.azure(node))
    a, b = machine.nics[1:3]
    swapped = (replace(a, pci_bus_id=b.pci_bus_id), replace(b, pci_bus_id=a.pci_bus_id))
    other = replace(machine, nics=(machine.nics[0], *swapped, *machine.nics[3:]))
    assert len(shapes.group_nodes_by_hardware((machine, other))[0]) == 2


@pytest.mark.parametrize("kind", catalog.KINDS)
def test_a_real_machine_has_the_rails_of_its_model(kind: str) -> None:
    model = catalog.build_node_of_model(kind, "node")
    real = replace(model, nics=tuple(replace(nic, link_layer="InfiniBand") for nic in model.nics))
    assert rails(real) == [model.nics[model.nic_paired_with_gpu(gpu.index)].name for gpu in model.gpus]


def unreadable(node: hosts.Host, path: str) -> None:
    (node.root / path).unlink()
    (node.root / path).mkdir()


ODD: dict[str, Callable[[hosts.Host], object]] = {
    "long domain": lambda node: node.connectx(("10000:01:00.0", 0, "pci0000:00/0000:00:0e.0/pci10000:00"), "x", 25),
    "long name": lambda node: node.connectx(("0000:05:00.0", 0, ""), "é" * 60, 25),
    "name that is no text": lambda node: node.connectx(("0000:05:00.0", 0, ""), os.fsdecode(b"x\xff"), 25),
    "long link layer": lambda node: node.connectx(("0000:05:00.0", 0, ""), "x", 25, "y" * 100),
    "huge NUMA node": lambda node: node.connectx(("0000:05:00.0", 1 << 70, ""), "x", 25),
    "huge rate": lambda node: node.connectx(("0000:05:00.0", 0, ""), "x", 1 << 70),
    "unreadable state": lambda node: unreadable(node, "sys/class/infiniband/ib3/ports/1/state"),
    "accelerator in a long domain": lambda node: node.instinct("2a6b1f3c:00:00.0", "1002:74b5"),
    "accelerator without nodes": lambda node: node.function("0000:05:00.0", "1da3:1020"),
    "link to itself": lambda node: (node.root / "sys/bus/pci/devices/0000:05:00.0").symlink_to("0000:05:00.0"),
    "garbled NUMA files": lambda node: [
        node.put(f"sys/devices/system/{name}", "?")
        for name in ("node/node0/cpulist", "node/node0/distance", "cpu/online")
    ],
}


@pytest.mark.parametrize("oddity", ODD)
async def test_one_odd_device_costs_no_other(node: hosts.Host, oddity: str) -> None:
    ODD[oddity](hosts.hgx(node))
    probe = node.probe()
    machine = (await inventories.Inventory.take(probe, known_devices.File(node.folder))).published
    probe.close()
    slices = json.loads(json.dumps(node_slices.encode_node_as_slices(machine), ensure_ascii=False).encode())
    api_limits.check_pool(slices, 37)
    read = node_slices.decode_node_from_slices(slices)
    assert rails(read) == EIGHT
    assert (read.nics, read.accelerators) == (machine.nics, machine.accelerators)


@pytest.mark.parametrize("uuid", ["GPU-node-2", "GPU-" + "x" * 70])
async def test_a_gpu_with_a_bad_uuid_is_left_out_alone(node: hosts.Host, uuid: str) -> None:
    probe = hosts.hgx(node, uuids={5: uuid}).probe()
    inventory = await inventories.Inventory.take(probe)
    probe.close()
    assert {name for name in entries(inventory.published) if "gpu" in name} == {f"gpu-{i}" for i in range(8) if i != 5}
    [left] = inventory.discovered.left_out
    assert (left.kind, left.reason) == ("gpu", probes.Reason.BAD_IDENTITY)
    assert inventory.discovered.remedies[left.message] == left.remedy
