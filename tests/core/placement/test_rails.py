"""Pods get rails next to their GPUs: on real servers, on captured slices, and on random machines."""

import random
from collections import Counter
from dataclasses import replace

import pytest

from scheduler.core.model import fabrics, gangs, nic_networks, reasons, requests
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.model.resource_slices import fields, network_reader, node_slices
from scheduler.core.placement import engine, scorings
from scheduler.core.snapshot import snapshots, topologies
from scheduler.inputs import policies
from tests.core.placement import ties
from tests.support import real_servers
from tests.support.real_servers import SERVERS, SRIOV, Port, Server, Slot
from tests.testbed.fleet.vendor_slices import DRANET, NVIDIA, resource_slice

MUSTER, POLICY = "gpu.muster.dev", policies.load(policies.DEFAULT)
PAIR = requests.PodRequest(gpus=1, nics=1)


def with_nics(machine, driver, entries, rails="", in_use=()):
    published = fields.parse_devices([resource_slice(driver, machine.name, entries)])
    return network_reader.with_network_driver_nics(machine, published, in_use, nic_networks.parse_rail_patterns(rails))


def read(server, driver, rails="", functions=0):
    """Return a server as the scheduler reads it from the slices of the driver of its NICs."""
    if driver == MUSTER:
        return node_slices.decode_node_from_slices(server.muster_slices("node", rails))
    entries = server.dranet_devices(functions) if driver == DRANET else server.sriov_devices(functions or 1)
    gpus = tuple(replace(gpu, pcie_switch="") for gpu in server.topology().gpus)
    return with_nics(replace(server.topology(), gpus=gpus, nics=()), driver, entries, rails)


class Cluster:
    def __init__(self, *machines):
        named = {}
        for number, machine in enumerate(machines):
            name, gpus = f"n{number}", tuple(replace(gpu, uuid="") for gpu in machine.gpus)
            named[name] = replace(machine, name=name, gpus=gpus, cpu_milli=64_000, memory_mib=1 << 20)
        self.fleet = topologies.compile_topology(fabrics.build_from_domain_paths(named, {}, ()))
        self.snapshot, self.scoring = snapshots.empty(self.fleet), scorings.compile_scoring(POLICY, self.fleet)

    def place(self, pod=PAIR, size=1):
        """Start a gang, and return its grants, or none if it does not fit."""
        answer = engine.place(self.snapshot, gangs.Gang("job", (gangs.Role("worker", size, pod),)), self.scoring)
        grants = () if isinstance(answer, reasons.Rejection) else answer.grants
        for grant in grants:
            self.snapshot.take(grant)
        return grants

    def nics(self, grant):
        return [nic for nic in self.fleet.nodes[grant.node].nics if grant.nic_mask >> nic.index & 1]


def remoteness(server, gpu, port):
    """Return 0 on one host bridge, 1 on one NUMA node, 2 on one socket, and otherwise 3."""
    a, b = server.gpus[gpu], port.slot
    return 0 if a.root == b.root else 1 if a.numa == b.numa else 2 + (server.sockets[a.numa] != server.sockets[b.numa])


def fill_with_standalone_pods(server, cluster, functions=1):
    """Check each pod against all pairs of a free GPU and a free rail on its node, until the cluster is full."""
    gpus = [set(range(len(server.gpus))) for _ in cluster.fleet.nodes]
    free = [Counter({port: functions for port in server.ports if port.is_rail}) for _ in cluster.fleet.nodes]
    while any(own and +ports for own, ports in zip(gpus, free, strict=True)):
        (grant,) = cluster.place()
        (gpu,), (nic,), node = grant.gpus, cluster.nics(grant), grant.node
        port = server.port_of(nic.device_name)
        assert free[node][port] > 0, f"{port.name} is no free rail"
        best = min(remoteness(server, each, rail) for each in gpus[node] for rail in +free[node])
        assert remoteness(server, gpu, port) == best
        as_near = [rail for rail in +free[node] if remoteness(server, gpu, rail) == best]
        assert free[node][port] == max(free[node][rail] for rail in as_near), "an equally near port has fewer users"
        gpus[node].remove(gpu)
        free[node][port] -= 1
    assert not cluster.place()


@pytest.mark.parametrize("driver", [MUSTER, DRANET, SRIOV])
@pytest.mark.parametrize("name", [name for name, server in SERVERS.items() if server.rails])
def test_pods_on_real_servers_get_the_nearest_free_rails_and_no_other_port(name, driver):
    server = SERVERS[name]
    needs_names = real_servers.INDISTINGUISHABLE if driver == MUSTER else real_servers.INDISTINGUISHABLE_WITHOUT_SPEEDS
    machine = read(server, driver, server.rails_annotation * (name in needs_names))
    fill_with_standalone_pods(server, Cluster(machine))

    cluster, most = Cluster(machine, machine), 2 * min(len(server.gpus), len(server.rails))
    assert not cluster.place(size=most + 1)
    pairs = [(grant.gpus[0], server.port_of(cluster.nics(grant)[0].device_name)) for grant in cluster.place(size=most)]
    assert len(pairs) == most and all(port.is_rail for _, port in pairs)
    if name != "h20-one-card":  # Its two ports share the root of one GPU.
        nearest = [min(remoteness(server, gpu, port) for gpu in range(len(server.gpus))) for _, port in pairs]
        assert [remoteness(server, *pair) for pair in pairs] == nearest


def random_server(rng):
    """Return a server with rails on some of its switches or on its CPUs, and slower ports anywhere."""
    each, count = rng.choice((1, 2, 4)), rng.choice((4, 8))
    switches = [Slot(i, 2 * i * each // count, f"s{i}") for i in range(count // each)]
    elsewhere = [Slot(16 + i, i % 2) for i in range(4)]
    slots = [slot for slot in switches for _ in range(rng.choice((0, 1, 1, 2)))]
    if set(slots) != set(switches):
        slots += rng.sample(elsewhere, rng.randint(1, 3))
    ports = [Port(f"rail{i}", 400, slot) for i, slot in enumerate(slots)]
    ports += [Port(f"front{i}", 100, rng.choice(switches + elsewhere), False) for i in range(rng.randint(0, 3))]
    rng.shuffle(ports)
    return Server(gpu_models.L40S, [switches[gpu // each] for gpu in range(count)], ports)


@pytest.mark.parametrize("seed", range(12))
def test_pods_on_random_servers_get_the_least_used_of_the_nearest_rails(seed):
    rng = random.Random(seed)
    server, functions = random_server(rng), rng.choice((2, 9, 40))
    fill_with_standalone_pods(server, Cluster(*[read(server, MUSTER)] * 2))
    fill_with_standalone_pods(server, Cluster(read(server, SRIOV, "rail*", functions)), functions)
    fill_with_standalone_pods(server, Cluster(read(server, DRANET, "rail*", functions)), functions + 1)


@pytest.mark.parametrize(
    ("name", "nearest"),
    [
        ("aws-p4d", [[f"0000:{bus}:1b"] for bus in ("10", "20", "90", "a0") for _ in range(2)]),
        ("oci-gb200", [[f"{domain}:03:00"] for domain in ("0000", "0002", "0010", "0012")]),
    ],
)
@pytest.mark.parametrize("size", [1, 4])
def test_gpus_without_a_numa_node_get_their_own_cards_in_captured_slices(name, nearest, size):
    entries = real_servers.CAPTURED[name]("node")
    gpus = node_slices.decode_node_from_slices([resource_slice(NVIDIA, "node", entries[NVIDIA])])
    cluster = Cluster(with_nics(gpus, DRANET, entries[DRANET]))
    grants = [grant for _ in range(4 // size) for grant in cluster.place(size=size)]
    assert len(grants) == 4 and not cluster.place()
    for grant in grants:
        assert [nic.pci_bus_id[:10] for nic in cluster.nics(grant)] == nearest[grant.gpus[0]]
    half = len(nearest) // 2
    assert [gpu.numa for gpu in cluster.fleet.nodes[0].gpus] == [0] * half + [1] * half


@pytest.mark.parametrize("is_tied", [False, True])
@pytest.mark.parametrize(("size", "gpus"), [(1, 1), (4, 1), (1, 4), (2, 2)])
def test_four_gpus_use_four_cards_although_two_could_share_each(size, gpus, is_tied):
    switches = [Slot(i, 0, f"s{i}") for i in range(4)]
    server = Server(
        gpu_models.H100_SXM5_80,
        sorted(switches * 2, key=repr),
        [Port(f"rail{s.root}", 400, s) for s in switches],
        [range(8)],
        nvswitches=4,
    )
    cluster, pod = Cluster(read(server, SRIOV, functions=64)), requests.PodRequest(gpus=gpus, nics=gpus)
    pod = ties.tied(pod, ties.Tie("pcie_root", sets=gpus), cluster.fleet.nodes) if is_tied else pod
    grants = [grant for _ in range(4 // size // gpus) for grant in cluster.place(pod, size)]
    assert sorted(server.port_of(nic.name).name for grant in grants for nic in cluster.nics(grant)) == server.rails
    assert all(
        {server.port_of(nic.name).slot for nic in cluster.nics(g)} == {server.gpus[i] for i in g.gpus} for g in grants
    )


def test_other_functions_of_the_same_ports_are_the_same_rails():
    cluster = Cluster(*[read(SERVERS["b200-one-gpu-unlinked"], SRIOV, functions=32)] * 2)
    for node in (0, 1):  # No function is free on both nodes.
        cluster.snapshot.take(snapshots.Grant(node, nic_mask=sum(1 << nic for nic in range(node, 256, 2))))
    cluster.snapshot.take(snapshots.Grant(0, 0b0111_1110, snapshots.FULL))
    cluster.snapshot.take(snapshots.Grant(1, 0b0111_1101, snapshots.FULL))
    whole_node = requests.PodRequest(cpu_milli=40_000, gpus=1, nics=1)
    assert [grant.gpus for grant in cluster.place(whole_node, 2)] == [(7,), (7,)]


def test_a_node_without_rails_serves_only_pods_that_no_node_with_rails_suits():
    without, with_rails = read(SERVERS["azure-nc-a100-v4"], MUSTER, "none"), read(SERVERS["dell-r760xa"], MUSTER)
    assert Cluster(without).place()
    cluster = Cluster(without, with_rails)
    assert not cluster.place(size=3)
    assert [grant.node for grant in cluster.place(replace(PAIR, gpu_models=(without.gpus[0].model.name,)))] == [0]


def test_slices_of_the_last_release_have_the_same_rails():
    for server in SERVERS.values():
        slices = server.muster_slices("node")
        now = node_slices.decode_node_from_slices(slices)
        for device in (device for item in slices for device in item["spec"].get("devices", ())):
            device["attributes"].pop("network", None)
        assert node_slices.decode_node_from_slices(slices) == now


def test_rails_that_dranet_cannot_see_in_their_pods_are_still_rails():
    server = SERVERS["h800-interleaved"]
    entries = server.dranet_devices()
    for entry in entries[1:]:
        entry["attributes"] = {
            key: own for key, own in entry["attributes"].items() if key.endswith(("Root", "Address"))
        }
    for rails in ("", "rail*"):
        machine = with_nics(
            replace(server.topology(), nics=()), DRANET, entries, rails, {e["name"] for e in entries[1:]}
        )
        assert [nic.network for nic in machine.nics] == ["host", *["rail"] * 8]


def test_a_network_driver_takes_the_networks_that_musters_driver_has_discovered():
    server = SERVERS["dell-r760xa"]
    machine = with_nics(read(server, MUSTER), SRIOV, server.sriov_devices(2))
    assert all((nic.network == "rail") == server.port_of(nic.device_name).is_rail for nic in machine.nics)


def test_a_faster_front_end_port_does_not_displace_a_rail_for_each_gpu():
    server = SERVERS["h800-interleaved"]
    machine = read(replace(server, ports=[replace(server.ports[0], gbps=400), *server.ports[1:]]), MUSTER)
    assert [nic.name for nic in machine.nics if nic.network == "host"] == ["front"]


@pytest.mark.regression
@pytest.mark.parametrize("driver", [MUSTER, DRANET])
def test_an_annotation_that_matches_no_nic_changes_nothing(driver):
    server = real_servers.SERVERS["h800-interleaved"]
    assert read(server, driver, "rial*").nics == read(server, driver, "").nics
    assert {nic.network for nic in read(server, driver, "none").nics} == {"general"}
