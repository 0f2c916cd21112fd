"""A fleet that has followed changes one by one is the fleet that is made from the same objects at once (S8, S10)."""

import functools
from dataclasses import fields, replace

import numpy as np
from hypothesis import given, settings, strategies

from scheduler.core.model import claims, devices, fabrics, levels
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.nodes import NodeTopology
from scheduler.core.model.resource_slices import node_slices
from scheduler.core.placement.feasibility import domain_capacity
from scheduler.core.snapshot import topologies, wiring
from scheduler.inputs.cluster import fleet, live_fabric, node_domains
from scheduler.inputs.objects import nodes, resource_slices, taint_rules
from scheduler.record import fleet_files
from tests.support import fleets

BLOCK, RACK = "muster.dev/block", "muster.dev/rack"
NAMES = strategies.sampled_from([f"n{number}" for number in range(5)])
LABELS = strategies.fixed_dictionaries(
    {}, optional={BLOCK: strategies.sampled_from("ab"), RACK: strategies.sampled_from(["a", "r", "n1"])}
)
CHANGES = strategies.one_of(
    strategies.tuples(
        strategies.just("add"), NAMES, strategies.sampled_from(["dgx-a100", "l40s-8", "plugin", "cpu"]), LABELS
    ),
    strategies.tuples(strategies.just("label"), NAMES, LABELS),
    strategies.tuples(strategies.sampled_from(["remove", "cordon", "taint", "other driver", "plugin"]), NAMES),
)


@functools.cache
def slices_of(kind, name):
    return [
        resource_slices.read(item)
        for item in node_slices.encode_node_as_slices(catalog.build_node_of_model(kind, name))
    ]


def other_slice(name):
    spec = {"driver": "fpga.example.com", "nodeName": name, "devices": [{"name": "fpga"}]}
    pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
    return resource_slices.read({"metadata": {"name": f"{name}-fpga"}, "spec": spec | {"pool": pool}})


def taint_rule(name):
    spec = {"deviceSelector": {"pool": name, "device": "gpu-1"}, "taint": {"key": "hot", "effect": "NoSchedule"}}
    return taint_rules.read({"metadata": {"name": name}, "spec": spec})


class Cluster:
    """Objects by node and role, and a fleet that follows them."""

    def __init__(self):
        self.live, self.objects = fleet.Fleet(), {}

    def put(self, name, role, value):
        self.objects[name, role] = value
        self.live.update(value)

    def toggle(self, name, role, value):
        if self.objects.pop((name, role), None):
            self.live.remove(value)
        else:
            self.put(name, role, value)

    def change(self, what, name, *more):
        node = self.objects.get((name, "node"))
        if what in ("add", "remove"):
            for key in [key for key in self.objects if key[0] == name and key[1] != "rule"]:
                self.live.remove(self.objects.pop(key))
        if what == "add":
            kind, labels = more
            plugin = {"nvidia.com/gpu": "4"} if kind == "plugin" else {}
            self.put(name, "node", nodes.read(fleets.node_object(name, labels, **plugin)))
            self.live.compile(fleets.MUSTER)  # its driver starts later
            for part in () if kind in ("plugin", "cpu") else slices_of(kind, name):
                self.put(name, part.name, part)
        elif what == "taint":
            self.toggle(name, "rule", taint_rule(name))
        elif what == "other driver":
            self.toggle(name, "fpga", other_slice(name))
        elif node and what == "label":
            self.put(name, "node", replace(node, labels=tuple(sorted(more[0].items()))))
        elif node and what == "cordon":
            self.put(name, "node", replace(node, unschedulable=not node.unschedulable))
        elif node and what == "plugin":
            self.put(name, "node", replace(node, extended=(("nvidia.com/gpu", 4),)))


def described(live):
    compiled = live.compile(fleets.MUSTER)
    known = live.catalog()
    return (
        [getattr(compiled, part.name) for part in fields(compiled) if part.name != "scoring"],
        arrays(compiled.topology),
        [(shape.example, list(shape.devices)) for shape in known.device_sets],
        (known.nodes, known.plugged, [group.nodes for group in known.foreign]),
        dict(live.unowned()),
    )


def arrays(topology):
    owners = (topology, topology.tree)
    values = [getattr(owner, part.name) for owner in owners for part in fields(owner)]
    values += [*topology.resources.values(), *topology.accelerators.values()]
    shapes = [(shape.machine.name, wiring.hardware_layout_key(shape.machine)) for shape in topology.shapes]
    return fleet_files.dump(topology), shapes, [each.tolist() for each in values if isinstance(each, np.ndarray)]


@settings(max_examples=20)
@given(strategies.lists(CHANGES, min_size=4, max_size=12), strategies.randoms(use_true_random=False))
def test_a_fleet_does_not_depend_on_the_order_of_its_changes(changes, random):
    cluster = Cluster()
    for change in changes:
        cluster.change(*change)
        fresh = fleet.Fleet()
        for value in random.sample(list(cluster.objects.values()), len(cluster.objects)):
            fresh.update(value)
        assert described(cluster.live) == described(fresh)


def test_a_claim_of_another_driver_closes_the_gpus_of_a_node_until_it_ends():
    live = fleets.told(catalog.build_node_of_model("l40s-8", "n"))
    rows = [claims.Allocation("gpu.nvidia.com", "n", "gpu-0", "")]
    failed = [len(live.compile(fleets.MUSTER).failed)]
    for step in (1, -1):
        assert live.count_use(rows, step)
        failed.append(len(live.compile(fleets.MUSTER).failed))
    assert failed == [0, 8, 0]


def test_one_node_costs_the_wiring_of_no_other_and_wakes_no_gang(monkeypatch):
    cluster, new_kinds, read = Cluster(), [], []
    for number in range(20):
        cluster.change("add", f"n{number}", "dgx-a100", {RACK: "r"})
    cluster.live.compile(fleets.MUSTER)
    cluster.live.notify, identity = new_kinds.append, wiring.hardware_layout_key
    monkeypatch.setattr(wiring, "hardware_layout_key", lambda machine: read.append(machine.name) or identity(machine))
    cluster.change("add", "new", "dgx-a100", {RACK: "r"})
    assert len(cluster.live.compile(fleets.MUSTER).topology.nodes) == 21
    assert set(read) == {"new", "n0"} and not any(new_kinds)


MODEL = devices.GpuModel("A100", "Ampere", 81920)
WORDS = strategies.sampled_from(["a", "b", "a.1", "a/b", "cluster", "n"])
MACHINES = strategies.builds(
    lambda name, uuid, labels: NodeTopology(name, gpus=(devices.Gpu(0, MODEL, uuid=uuid),), labels=(*labels.items(),)),
    WORDS,
    strategies.sampled_from(["", "u", "v"]),
    strategies.fixed_dictionaries(
        {}, optional={BLOCK: WORDS, RACK: WORDS, levels.CLIQUE: strategies.sampled_from(["c.0", "c.1"])}
    ),
)


@given(strategies.lists(strategies.one_of(MACHINES, MACHINES, WORDS), min_size=3, max_size=14))
def test_only_the_nodes_that_may_contradict_each_other_need_a_check(changes):
    machines, before, nothing = {}, node_domains.NodeDomains(), node_domains.Paths()
    live = live_fabric.LiveFabric(())
    for change in changes:
        if isinstance(change, str):
            machines.pop(change, None)
        else:
            machines = dict(sorted((machines | {change.name: change}).items()))
        thorough = node_domains.places(machines, nothing, settled=before.paths, owners=before.owners)
        after = node_domains.update(before, machines, nothing, (), ())
        assert after == thorough
        named = list(after.named.values())
        graph = fabrics.build_from_domain_paths({name: machines[name] for name in after.paths}, after.paths, named)
        live = live if live.levels == graph.levels else live_fabric.LiveFabric(named)
        live.follow(machines, after.paths)
        assert list(live.nodes()) == list(graph.nodes())
        quick = topologies.recompile_reusing_unchanged_nodes(None, live.tree, machines, 0)
        assert arrays(quick) == arrays(topologies.compile_topology(graph))
        tree = quick.tree
        paths = [[tree.names[0]]]
        for name, parent in zip(tree.names[1:], tree.parent[1:], strict=True):
            paths.append([*paths[parent], name])
        assert domain_capacity.build_tree_index(tree).alphabetical_rank.tolist() == [
            sorted(paths).index(path) for path in paths
        ]
        assert tree.end.tolist() == [at + sum(p[: len(own)] == own for p in paths) for at, own in enumerate(paths)]
        before = after
