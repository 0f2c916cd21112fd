"""Fleets from nodes and slices: what is read, what is left out and why, and what a change costs."""

from dataclasses import replace
from typing import Any

import pytest

from scheduler.controller.messages import gang_messages
from scheduler.core.model import devices, levels
from scheduler.core.model.machine_models import catalog, gpu_models
from scheduler.core.model.nodes import NodeTopology
from scheduler.core.model.resource_slices import node_slices
from scheduler.inputs.claims.selectors import cel_device
from scheduler.inputs.cluster import fleet, node_domains
from scheduler.inputs.objects import device_classes, nodes, resource_slices, taint_rules
from tests.support import fleets
from tests.support.fleets import MUSTER, node_object, told

ZONE, RACK = "topology.kubernetes.io/zone", "muster.dev/rack"


def racks(kind: str, *names: str) -> list[NodeTopology]:
    return [replace(catalog.build_node_of_model(kind, name), labels=((RACK, name[0]),)) for name in names]


@pytest.mark.parametrize("kind", sorted(catalog.KINDS))
def test_machine_is_what_the_driver_published(kind: str) -> None:
    made = catalog.build_node_of_model(kind, "n")
    read = told(made).compile(MUSTER).topology.nodes[0]
    assert (read.gpus, read.nics, read.nvlinks) == (made.gpus, made.nics, made.nvlinks)
    assert (read.cpu_milli, read.memory_mib, read.max_pods) == (200_000, 1_024_000, 110)


def test_machines_of_one_shape_are_decoded_once_and_keep_their_identities() -> None:
    made = [catalog.build_node_of_model("hgx-h100", f"n{i}") for i in range(3)]
    made = [
        replace(m, gpus=tuple(replace(g, uuid=f"GPU-{m.name}-{g.index}", fabric_id=f"{m.name}.0") for g in m.gpus))
        for m in made
    ]
    live = told(*made)
    compiled = live.compile(MUSTER)
    assert len(live._decoder.templates) == 1
    assert [m.gpus for m in compiled.topology.nodes] == [m.gpus for m in made]


def test_partitions_and_their_parents_are_read() -> None:
    cut = catalog.build_node_of_model("dgx-a100", "n")
    cut = replace(cut, gpus=tuple(replace(g, mig_enabled=g.index < 2, uuid=f"GPU-{g.index}") for g in cut.gpus))
    assert told(cut).compile(MUSTER).topology.nodes[0].gpus == cut.gpus


def test_gpus_that_nvidia_publishes_by_their_partitions_alone() -> None:
    (machine,) = fleets.nvidia_partitions("n").compile(MUSTER).topology.nodes
    assert [(gpu.uuid, gpu.mig_enabled, gpu.name) for gpu in machine.gpus] == [
        ("GPU-0", True, "gpu-0"),
        ("GPU-1", True, "gpu-1"),
    ]


def test_an_unchanged_fleet_is_the_same_object() -> None:
    live = told(*racks("hgx-h100", "a0", "a1"))
    before = live.compile(MUSTER)
    live.update(nodes.read(node_object("a0", {RACK: "a", "other": "label"})))
    for item in node_slices.encode_node_as_slices(catalog.build_node_of_model("hgx-h100", "a0")):
        live.update(resource_slices.read(item | {"metadata": item["metadata"] | {"resourceVersion": "9"}}))
    assert live.compile(MUSTER).scoring is before.scoring
    live.update(nodes.read(node_object("a0", {RACK: "b"})))
    after = live.compile(MUSTER)
    assert after.scoring is not before.scoring
    assert after.topology.generation == before.topology.generation + 1


BAD: list[tuple[str, Any, str]] = [
    ("devices", 7, "slice n0-gpu.muster.dev-000: TypeError"),
    (
        "devices",
        [{"name": "gpu-0", "attributes": {"type": {"string": "gpu"}, "index": {"string": "x"}}}],
        "expected int",
    ),
    ("devices", [{"name": "x", "attributes": {"type": {"string": "gpu"}}}], "the name has no number"),
    ("pool", {"name": "n0", "generation": 4, "resourceSliceCount": 2}, "generation 4 has 1 of 2 slices"),
    ("pool", {"name": "other", "generation": 1, "resourceSliceCount": 1}, "must be named after its node"),
    ("pool", {"name": "n0"}, "0 slices"),
]


@pytest.mark.parametrize(("field", "value", "reason"), BAD)
def test_a_node_with_a_bad_slice_is_left_out_with_the_reason(field: str, value: Any, reason: str) -> None:
    good, bad = (
        catalog.build_node_of_model("hgx-h100", "good"),
        node_slices.encode_node_as_slices(catalog.build_node_of_model("hgx-h100", "n0"))[0],
    )
    live = told(good)
    live.update(nodes.read(node_object("n0")))
    live.update(resource_slices.read(bad | {"spec": bad["spec"] | {field: value}}))
    compiled = live.compile(MUSTER)
    assert [m.name for m in compiled.topology.nodes] == ["good"]
    assert reason in compiled.rejected["n0"]
    live.update(resource_slices.read(bad))
    assert len(live.compile(MUSTER).topology.nodes) == 2


@pytest.mark.parametrize("counts", [(2, 3), (3, 2)])
def test_a_pool_whose_slices_disagree_on_their_number_is_left_out(counts: tuple[int, int]) -> None:
    [whole] = node_slices.encode_node_as_slices(catalog.build_node_of_model("hgx-h100", "n0"))
    live = told(catalog.build_node_of_model("hgx-h100", "good"))
    live.update(nodes.read(node_object("n0")))
    for half, count in enumerate(counts):
        pool = whole["spec"]["pool"] | {"resourceSliceCount": count}
        spec = whole["spec"] | {"pool": pool, "devices": whole["spec"]["devices"][half::2]}
        live.update(resource_slices.read({"metadata": whole["metadata"] | {"name": f"s{half}"}, "spec": spec}))
    assert "disagree on resourceSliceCount: 2, 3" in live.compile(MUSTER).rejected["n0"]


def test_nodes_without_slices_have_extended_gpus_that_no_claim_means() -> None:
    live = fleet.Fleet()
    labels = {"nvidia.com/gpu.product": "NVIDIA-L40S"}
    live.update(nodes.read(node_object("n", labels, **{"nvidia.com/gpu": "4"})))
    live.update(nodes.read(node_object("m")))
    plain, machine = live.compile(MUSTER).topology.nodes
    assert [gpu.model.name for gpu in machine.gpus] == ["nvidia.com/gpu:L40S"] * 4
    assert plain.gpus == ()


def test_levels_come_from_labels_topologies_and_nvlink_domains() -> None:
    trays = catalog.build_nvl72_rack("r", "11111111-0000-0000-0000-000000000000")[:2]
    live = told(*(replace(m, labels=((ZONE, "z"), ("a.example/rack", "r1"), ("b.example/rack", "r2"))) for m in trays))
    live.update(fleet.LevelOrder("t", ("a.example/rack", "b.example/rack")))
    compiled = live.compile(MUSTER)
    assert compiled.topology.tree.levels == (
        ("cluster", "zone", "a.example/rack", "b.example/rack", "nvlink-domain", "node")
    )
    assert compiled.spellings["zone"] == compiled.spellings[ZONE] == "zone"
    assert compiled.spellings["nvidia.com/gpu.clique"] == "nvlink-domain"
    assert "rack" not in compiled.spellings
    live.update(fleet.LevelOrder("s", ("a.example/rack", ZONE)))
    assert live.compile(MUSTER).topology.tree.levels[1:4] == ("a.example/rack", "b.example/rack", "zone")


def test_nvlink_domains_over_several_racks_are_not_torn_apart() -> None:
    trays = catalog.build_nvl72_rack("r", "11111111-0000-0000-0000-000000000000")[:4]
    trays = [replace(m, labels=((ZONE, "z"), (RACK, f"r{i // 2}"))) for i, m in enumerate(trays)]
    other = replace(catalog.build_node_of_model("hgx-h100", "h"), labels=((ZONE, "z"), (RACK, "r2")))
    tree = told(*trays, other).compile(MUSTER).topology.tree
    assert tree.levels == ("cluster", "zone", "nvlink-domain", "rack", "node")
    assert "z/11111111-0000-0000-0000-000000000000.0/r1" in tree.names
    assert "z/r2" in tree.names


def test_a_machine_of_its_own_nvlink_fabric_makes_no_level() -> None:
    lone = catalog.build_node_of_model("gb200-nvl72", "n")
    assert lone.gpus[0].fabric_id.startswith(levels.NO_CLUSTER)
    assert told(lone).compile(MUSTER).topology.tree.levels == ("cluster", "node")


def test_nodes_that_fit_into_no_tree_are_left_out() -> None:
    twin = catalog.build_node_of_model("hgx-h100", "c")
    twin = replace(twin, gpus=tuple(replace(gpu, uuid=f"GPU-{gpu.index}") for gpu in twin.gpus))
    made = (
        catalog.build_node_of_model("hgx-h100", "a"),
        catalog.build_node_of_model("hgx-h100", "cluster"),
        twin,
        replace(twin, name="d"),
    )
    compiled = told(*made).compile(MUSTER)
    assert [m.name for m in compiled.topology.nodes] == ["a", "c"]
    assert compiled.rejected == {
        "cluster": "domain cluster has the name of a node",
        "d": "has a GPU with the same UUID as a GPU of node c",
    }


@pytest.mark.parametrize("zone", ["a", "b", "cluster"])
def test_a_domain_may_have_the_name_of_a_node_or_of_the_whole(zone: str) -> None:
    named = replace(catalog.build_node_of_model("hgx-h100", "b"), labels=((ZONE, zone), (RACK, "r")))
    tree = told(catalog.build_node_of_model("hgx-h100", "a"), named).compile(MUSTER).topology.tree
    assert set(tree.names) == {"cluster", f"{zone}.0", f"{zone}.0/r", "a", "b"}


def test_a_domain_may_have_the_name_of_a_coarser_one_elsewhere() -> None:
    upper = replace(catalog.build_node_of_model("hgx-h100", "e"), labels=((RACK, "z"),))
    lower = replace(catalog.build_node_of_model("hgx-h100", "f"), labels=((ZONE, "z"), (RACK, "r")))
    tree = told(upper, lower).compile(MUSTER).topology.tree
    assert set(tree.names) == {"cluster", "z.1", "z", "z/r", "e", "f"}
    assert tree.levels[int(tree.level[tree.names.index("z.1")])] == "rack"


@pytest.mark.parametrize("published_later", [False, True])
def test_a_newcomer_that_contradicts_the_fleet_is_left_out_and_nobody_else(published_later: bool) -> None:
    labels = ((ZONE, "z"), (RACK, "r"))
    good = [replace(catalog.build_node_of_model("hgx-h100", name), labels=labels) for name in ("m", "n")]
    live = told(*good)
    before = live.compile(MUSTER).topology
    twin = replace(catalog.build_node_of_model("hgx-h100", "a"), gpus=good[0].gpus)
    for bad, why in (
        (
            replace(catalog.build_node_of_model("hgx-h100", "cluster"), labels=()),
            "domain cluster has the name of a node",
        ),
        (twin, "has a GPU with the same UUID as a GPU of node m"),
    ):
        live.update(nodes.read(node_object(bad.name, dict(bad.labels))))
        if published_later:
            live.compile(MUSTER)
        for item in node_slices.encode_node_as_slices(bad):
            live.update(resource_slices.read(item))
        compiled = live.compile(MUSTER)
        assert compiled.rejected[bad.name] == why
        assert [node.name for node in compiled.topology.nodes] == [node.name for node in before.nodes]
        assert f"{bad.name} ({why})" in gang_messages.left_out(compiled)


def test_a_node_keeps_its_devices_while_its_slices_have_a_gap() -> None:
    machine = catalog.build_node_of_model("hgx-h100", "a")
    live = told(machine, catalog.build_node_of_model("hgx-h100", "b"))
    before = live.compile(MUSTER)
    [item] = node_slices.encode_node_as_slices(machine)
    for gap in (
        None,
        item | {"spec": item["spec"] | {"pool": {"name": "a", "generation": 2, "resourceSliceCount": 2}}},
    ):
        live.remove(resource_slices.read(item))
        if gap is not None:
            live.update(resource_slices.read(gap))
        during = live.compile(MUSTER)
        assert during.scoring is before.scoring and not during.rejected
        assert list(during.closed) == ["a"] and "published" in during.closed["a"]
        live.update(
            resource_slices.read(item | {"spec": item["spec"] | {"pool": item["spec"]["pool"] | {"generation": 3}}})
        )
        assert not live.compile(MUSTER).closed
        live.update(resource_slices.read(item))


def test_a_device_that_is_published_no_more_has_failed_and_comes_back() -> None:
    machine = catalog.build_node_of_model("hgx-h100", "a")
    live = told(machine)
    before = live.compile(MUSTER)
    [item] = node_slices.encode_node_as_slices(machine)

    def publish(generation: int, *but: str) -> fleet.Compiled:
        devices = [device for device in item["spec"]["devices"] if device["name"] not in but]
        pool = item["spec"]["pool"] | {"generation": generation}
        live.update(resource_slices.read(item | {"spec": item["spec"] | {"pool": pool, "devices": devices}}))
        return live.compile(MUSTER)

    for generation in (2, 3):  # also when the slice is written again
        during = publish(generation, "gpu-3")
        assert during.scoring is before.scoring and during.failed == (("a", 3),)
        assert during.closed_gpus == {"no longer published": 1}
        assert not live.device_taints("a", "gpu-3")  # so that no toleration helps
    assert publish(4, "gpu-3", "gpu-5").failed == (("a", 3), ("a", 5))
    assert publish(5).failed == ()
    without_nic = publish(6, "nic-2")
    assert without_nic.scoring is before.scoring and not without_nic.failed
    assert [(node, device) for node, device, _ in without_nic.tainted] == [("a", "nic-2")]
    assert not publish(7).tainted


@pytest.mark.parametrize("change", [{"mig_enabled": True}, {"shareable": False}, {"model": gpu_models.A100_SXM4_40}])
def test_a_node_with_fewer_gpus_of_another_kind_is_what_it_publishes(change: dict[str, Any]) -> None:
    """Clouds give the name of a node that is gone to a machine of another type."""
    machine = catalog.build_node_of_model("hgx-h100", "a")
    live = told(machine)
    live.compile(MUSTER)
    other = replace(machine, gpus=tuple(replace(gpu, **change) for gpu in machine.gpus))
    for item in node_slices.encode_node_as_slices(machine):
        live.remove(resource_slices.read(item))
    for item in node_slices.encode_node_as_slices(other, features=node_slices.features_of_kubernetes_version(37)):
        kept = [device for device in item["spec"].get("devices", ()) if not device["name"].startswith("gpu-7")]
        live.update(resource_slices.read(item | {"spec": item["spec"] | {"devices": kept}}))
    assert not live.compile(MUSTER).closed
    [published] = live.machines()
    [(name, value)] = change.items()
    assert [getattr(gpu, name) for gpu in published.topology.gpus] == [value] * 7


@pytest.mark.parametrize("in_use", [(), ("gpu-7",)], ids=["free", "in use"])
@pytest.mark.parametrize("change", ["driver version", "places"])
def test_the_gpus_beside_a_lost_one_are_what_is_published_now(change: str, in_use: tuple[str, ...]) -> None:
    """Selectors read their attributes. A driver may also give the name of one GPU to another."""
    machine = replace(catalog.build_node_of_model("hgx-h100", "a"), driver_version="570.1.0")
    live = told(machine)
    live.allocated = lambda _: [("claim", device) for device in in_use]
    live.compile(MUSTER)
    pairs = zip(machine.gpus, reversed(machine.gpus), strict=True)
    turned = tuple(replace(gpu, index=was.index, uuid=was.uuid) for was, gpu in pairs)
    other = replace(machine, gpus=turned) if change == "places" else replace(machine, driver_version="580.1.0")
    [item] = node_slices.encode_node_as_slices(other)
    kept = [device for device in item["spec"]["devices"] if device["name"] != "gpu-7"]
    for _ in range(2):
        live.update(resource_slices.read(item | {"spec": item["spec"] | {"devices": kept}}))
        failed = live.compile(MUSTER).failed
        assert failed == ((("a", 7),) if in_use or change != "places" else ())
        [published], [shape] = live.machines(), live.catalog().device_sets
        assert [gpu.pci_bus_id for gpu in published.topology.gpus[:7]] == [gpu.pci_bus_id for gpu in other.gpus[:7]]
        version = shape.devices["gpu-0"].seen.attributes[published.driver]["driverVersion"]
        assert version == cel_device.to_version(other.driver_version)


def test_a_node_without_a_past_is_left_out_while_its_slices_have_a_gap() -> None:
    machine = catalog.build_node_of_model("hgx-h100", "a")
    live = fleet.Fleet()
    [item] = node_slices.encode_node_as_slices(machine)
    live.update(nodes.read(node_object("a", {})))
    live.update(
        resource_slices.read(
            item | {"spec": item["spec"] | {"pool": {"name": "a", "generation": 2, "resourceSliceCount": 2}}}
        )
    )
    assert "1 of 2 slices" in live.compile(MUSTER).rejected["a"]


def test_a_fabric_file_takes_the_place_of_labels() -> None:
    paths = node_domains.Paths(("spine", "leaf"), {"a0": ("s", "l0"), "a1": ("s", "l1")})
    compiled = told(*racks("hgx-h100", "a0", "a1", "a2"), options=fleet.Options(paths=paths)).compile(MUSTER)
    assert compiled.topology.tree.levels == ("cluster", "spine", "leaf", "node")
    assert {"s", "s/l0", "s/l1"} <= set(compiled.topology.tree.names)


def tainted(item: dict[str, Any], name: str, key: str, effect: str) -> dict[str, Any]:
    entries = [
        e
        | (
            {"taints": [{"key": key, "effect": effect, "timeAdded": "2026-01-01T00:00:00Z"}]}
            if e["name"] == name
            else {}
        )
        for e in item["spec"]["devices"]
    ]
    return item | {"spec": item["spec"] | {"devices": entries}}


@pytest.mark.parametrize(
    ("key", "effect", "failed"),
    [
        ("x/broken", "NoSchedule", True),
        ("x/broken", "NoExecute", True),
        ("x/broken", "None", False),
        ("muster.dev/owned", "NoSchedule", False),
        ("muster.dev/owned", "NoExecute", True),
    ],
)
def test_taints_fail_devices_but_change_no_machine(key: str, effect: str, failed: bool) -> None:
    made = catalog.build_node_of_model("hgx-h100", "n")
    live = told(made)
    before = live.compile(MUSTER)
    item = tainted(tainted(node_slices.encode_node_as_slices(made)[0], "gpu-3", key, effect), "nic-1", key, effect)
    live.update(resource_slices.read(item))
    after = live.compile(MUSTER)
    assert after.scoring is before.scoring
    assert after.failed == ((("n", 3),) if failed else ())
    assert [name for _, name, _ in after.tainted] == (["gpu-3", "nic-1"] if failed else [])
    assert after.closed_gpus == ({f"has taint {key}:{effect}": 1} if failed else {})
    assert after.closed_gpus_at == (("n", f"has taint {key}:{effect}"),) * failed
    assert before.failed == ()


def test_taint_rules_fail_the_devices_that_they_select() -> None:
    live = told(*racks("hgx-h100", "a0", "a1"))
    spec = {"deviceSelector": {"pool": "a1", "device": "gpu-2"}, "taint": {"key": "k", "effect": "NoExecute"}}
    rule = taint_rules.read({"metadata": {"name": "r"}, "spec": spec})
    live.update(rule)
    assert live.compile(MUSTER).failed == (("a1", 2),)
    live.update(taint_rules.read({"metadata": {"name": "r"}, "spec": spec | {"deviceSelector": {"all": True}}}))
    assert len(live.compile(MUSTER).failed) == 16
    live.remove(rule)
    live.update(taint_rules.read({"metadata": {"name": "r"}, "spec": {"taint": spec["taint"]}}))
    assert live.compile(MUSTER).failed == ()
    owned = {
        "deviceSelector": {"driver": "gpu.muster.dev"},
        "taint": {"key": "muster.dev/owned", "effect": "NoSchedule"},
    }
    live.update(taint_rules.read({"metadata": {"name": "own"}, "spec": owned}))
    assert live.compile(MUSTER).failed == ()


def test_taint_rules_of_kubernetes_1_34_select_by_class_and_expression() -> None:
    live = told(*racks("hgx-h100", "a0"))
    text = "device.attributes['gpu.muster.dev'].index == {}"
    selector: dict[str, Any] = {"selectors": [{"cel": {"expression": text.format(1)}}]}
    taint = {"key": "k", "effect": "NoSchedule"}

    def rule(**selector: Any) -> taint_rules.Rule:
        return taint_rules.read({"metadata": {"name": "r"}, "spec": {"deviceSelector": selector, "taint": taint}})

    live.update(rule(**selector))
    assert live.compile(MUSTER).failed == (("a0", 1),)
    live.update(rule(deviceClassName="third"))
    assert live.compile(MUSTER).failed == ()  # there is no such class yet
    live.update(device_classes.DeviceClass("third", (text.format(3),)))
    assert live.compile(MUSTER).failed == (("a0", 3),)
    live.update(rule(someday="x"))
    assert live.compile(MUSTER).failed == ()


def test_a_node_that_goes_takes_its_slices_place_and_comes_back() -> None:
    live = told(*racks("hgx-h100", "a0", "a1"))
    live.compile(MUSTER)
    live.remove(nodes.Node("a0"))
    assert [m.name for m in live.compile(MUSTER).topology.nodes] == ["a1"]
    assert live.machine("a0") is None
    live.update(nodes.read(node_object("a0")))
    assert len(live.compile(MUSTER).topology.nodes[0].gpus) == 8


def test_closed_nodes_stay_in_the_fleet() -> None:
    live = told(catalog.build_node_of_model("hgx-h100", "n"))
    live.update(replace(nodes.read(node_object("n")), unschedulable=True))
    compiled = live.compile(MUSTER)
    assert compiled.closed == {"n": "is cordoned"}
    assert [m.name for m in compiled.topology.nodes] == ["n"]


def test_mixed_shapes_on_one_node_keep_their_indices() -> None:
    made = catalog.build_node_of_model("hgx-h100", "n")
    gpus = tuple(replace(gpu, device_name=f"dev-{gpu.index + 4}") for gpu in made.gpus)
    read = told(replace(made, gpus=gpus)).compile(MUSTER).topology.nodes[0]
    assert [gpu.name for gpu in read.gpus] == [f"dev-{i}" for i in range(4, 12)]
    assert isinstance(read.gpus[0], devices.Gpu)
