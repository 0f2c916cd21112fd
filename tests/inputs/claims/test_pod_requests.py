"""What pods ask for: claims, classes and selectors in the terms of a plan, and refusals that say why; and the way back."""

import json
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, strategies

from scheduler.core.model import causes, claims, levels, node_constraints, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import device_assignment, pod_requests
from scheduler.inputs.claims.selectors import cel
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import device_classes, nodes, resource_slices
from scheduler.inputs.objects.claims import Claim, Spec
from tests.inputs.claims.pod_requests import FLEET, FPGA, GPU, MIG, MODEL, NIC, OURS, asks, named
from tests.support import fleets
from tests.support.fleets import exactly, spec

PCIE_ROOT = "resource.kubernetes.io/pcieRoot"


RACK = fleets.told(*(named("gb200-nvl72", f"t{i}", "11111111-0000-0000-0000-000000000000.3") for i in range(3)))
H100, A100, V100 = "H100-SXM5-80GB", "A100-SXM4-80GB", "V100-SXM2-32GB"
MODELS = {gpu.model.name for machine in FLEET.machines() for gpu in machine.topology.gpus}


def expected(**fields: Any) -> requests.PodRequest:
    return requests.PodRequest(cpu_milli=2000, memory_mib=4096, **fields)


def closed_to(*names: str) -> node_constraints.NodeConstraints:
    return node_constraints.NodeConstraints(closed=names)


def test_models_of_the_fleet() -> None:
    assert {H100, A100, V100} == MODELS


ANSWERS: list[tuple[str, tuple[Spec, ...], dict[str, Any]]] = [
    ("nothing", (), {}),
    ("whole", (spec(exactly("g", GPU, 8)),), {"gpus": 8}),
    (
        "several requests and claims",
        (spec(exactly("a", GPU, 2), exactly("b", GPU)), spec(exactly("n", NIC, 2))),
        {"gpus": 3, "nics": 2},
    ),
    ("one model", (spec(exactly("g", GPU, 1, f"{MODEL} == '{H100}'")),), {"gpus": 1, "gpu_models": (H100,)}),
    (
        "two models",
        (spec(exactly("g", GPU, 1, f"{MODEL} in ['{H100}', '{A100}']")),),
        {"gpus": 1, "gpu_models": (A100, H100)},
    ),
    (
        "narrowed",
        (spec(exactly("a", GPU, 1, f"{MODEL} != '{V100}'"), exactly("b", GPU, 1, f"{MODEL} != '{A100}'")),),
        {"gpus": 2, "gpu_models": (H100,)},
    ),
    (
        "by memory",
        (spec(exactly("g", GPU, 1, "device.capacity['gpu.muster.dev'].memory.compareTo(quantity('79.8Gi')) > 0")),),
        {"gpus": 1, "gpu_models": (A100,)},
    ),
    (
        "every model of today",
        (spec(exactly("g", GPU, 1, f"{MODEL} != 'K80'")),),
        {"gpus": 1, "gpu_models": (A100, H100, V100)},
    ),
    (
        "by capacity",
        (spec(exactly("g", GPU, 1, capacity={"requests": {"memory": "60Gi"}})),),
        {"gpus": 1, "gpu_models": (A100, H100)},
    ),
    (
        "share",
        (spec(exactly("g", GPU, 1, f"{MODEL} == '{H100}'", capacity={"requests": {"milli": "250"}})),),
        {"gpus": 1, "gpu_milli": 250, "gpu_models": (H100,)},
    ),
    (
        "share with more memory than its part of the GPU",
        (
            spec(
                exactly("g", GPU, 1, f"{MODEL} == '{V100}'", capacity={"requests": {"milli": "250", "memory": "16Gi"}})
            ),
        ),
        {"gpus": 1, "gpu_milli": 500, "gpu_models": (V100,)},
    ),
    (
        "share with less memory than its part of any GPU",
        (spec(exactly("g", GPU, 1, capacity={"requests": {"milli": "250", "memory": "1Gi"}})),),
        {"gpus": 1, "gpu_milli": 250, "gpu_models": (A100, H100, V100)},
    ),
    ("partitions", (spec(exactly("g", MIG, 3, f"{OURS}.profile == '1g.10gb'")),), {"gpus": 3, "mig": "1g.10gb"}),
    ("accelerators", (spec(exactly("f", FPGA, 2)),), {"accelerators": (("U250", 2),)}),
    ("admin", (spec(exactly("g", GPU, 1, adminAccess=True)),), {}),
    ("type by selector", (spec(exactly("g", "any.muster.dev", 2, f"{OURS}.type == 'gpu'")),), {"gpus": 2}),
    ("all", (spec(exactly("f", FPGA, allocationMode="All")),), {"accelerators": (("U250", 2),)}),
    (
        "every alternative that exists, in its order",
        (
            spec(
                {
                    "name": "g",
                    "firstAvailable": [
                        exactly("x", GPU, 1, f"{MODEL} == 'B200'")["exactly"] | {"name": "best"},
                        exactly("x", GPU, 9)["exactly"] | {"name": "many"},
                        exactly("x", GPU, 2, f"{MODEL} == '{A100}'")["exactly"] | {"name": "good"},
                        exactly("x", GPU, 4)["exactly"] | {"name": "poor"},
                    ],
                }
            ),
        ),
        {"gpus": 2, "gpu_models": (A100,), "alternatives": (expected(gpus=4),), "mixes": True},
    ),
    (
        "all of a node, where nodes have different numbers",
        (spec(exactly("n", NIC, allocationMode="All")),),
        {
            "nics": 8,
            "nodes": closed_to("v0"),
            "alternatives": (expected(nics=4, nodes=closed_to("a0", "h0", "h1")),),
            "mixes": True,
        },
    ),
]


@pytest.mark.parametrize(("specs", "fields"), [row[1:] for row in ANSWERS], ids=[row[0] for row in ANSWERS])
def test_asked(specs: tuple[Spec, ...], fields: dict[str, Any]) -> None:
    assert asks(*specs) == expected(**fields)


def others(node: str, *open_gpus: int) -> str:
    return node_constraints.format_device_exclusion(node, (f"gpu-{i}" for i in range(8) if i not in open_gpus))


@pytest.mark.parametrize(
    ("selector", "models", "closed"),
    [
        (f"{OURS}.uuid == 'GPU-h0-1'", (H100,), (others("h0", 1), "h1")),
        (f"{MODEL} == '{H100}' && {OURS}.index < 2", (H100,), (others("h0", 0, 1), others("h1", 0, 1))),
        (f"{MODEL} == '{H100}' && {OURS}.uuid != 'GPU-h0-1'", (H100,), ("h0/gpu-1",)),
    ],
)
def test_single_gpus_are_chosen_by_what_tells_them_apart(
    selector: str, models: tuple[str, ...], closed: tuple[str, ...]
) -> None:
    assert asks(spec(exactly("g", GPU, 1, selector))) == expected(gpus=1, gpu_models=models, nodes=closed_to(*closed))


def test_nics_are_chosen_by_what_tells_them_apart() -> None:
    upper = [f"nic-{i}" for i in range(4, 8)]
    closed = closed_to(*(node_constraints.format_device_exclusion(node, upper) for node in ("a0", "h0", "h1")))
    assert asks(spec(exactly("n", NIC, 2, f"{OURS}.index < 4"))) == expected(nics=2, nodes=closed)


def test_partitions_are_chosen_by_what_tells_their_gpus_apart() -> None:
    second = asks(spec(exactly("m", MIG, 1, f"{OURS}.profile == '1g.10gb' && {OURS}.parentUUID == 'GPU-a0-1'")))
    assert second == expected(gpus=1, mig="1g.10gb", gpu_models=(A100,), nodes=closed_to("a0/gpu-0"))


def test_a_selector_may_read_what_only_some_nodes_have() -> None:
    mixed = fleets.told(named("hgx-h100", "h0"), named("gb200-nvl72", "t0", "11111111-0000-0000-0000-000000000000.3"))
    asked = asks(spec(exactly("g", GPU, 1, f"{OURS}.nvlinkDomain != ''")), of=mixed)
    assert asked.gpu_models == ("GB200-186GB",)


def test_all_devices_of_a_node_are_those_that_a_selector_leaves() -> None:
    every = spec(exactly("g", GPU, 1, f"{MODEL} == '{H100}' && {OURS}.uuid != 'GPU-h0-1'", allocationMode="All"))
    wanted = asks(every)
    assert (wanted.gpus, wanted.nodes.closed) == (8, ("h0", "h0/gpu-1"))
    assert [(other.gpus, other.nodes.closed) for other in wanted.alternatives] == [(7, ("h0/gpu-1", "h1"))]


def test_requests_that_each_take_all_that_suit_them_may_select_different_gpus() -> None:
    low = exactly("low", GPU, 1, f"{MODEL} == '{H100}' && {OURS}.index < 2", allocationMode="All")
    high = exactly("high", GPU, 4, f"{MODEL} == '{H100}' && {OURS}.index >= 4")
    for wanted in (asks(spec(low, high)), asks(spec(high), spec(low))):
        assert (wanted.gpus, wanted.gpu_models) == (6, (H100,))
        closed = [(part.count, part.closed[0]) for part in wanted.gpu_parts]
        assert closed == [(2, others("h0", 0, 1)), (4, others("h0", 4, 5, 6, 7))]


REFUSALS: list[tuple[Spec, str, bool]] = [
    (spec(exactly("g", "nobody")), "claim c0: request g: there is no DeviceClass nobody; create it, or", True),
    (spec(exactly("g", GPU, 1, f"{MODEL} == 'B200'")), "request g: no device in the cluster matches", True),
    (
        spec(exactly("g", GPU, capacity={"requests": {"milli": "1", "memory": "100E"}})),
        "and can also give capacity.requests {memory: 100E}; request less",
        True,
    ),
    (
        spec(exactly("g", GPU, 1, f"{MODEL} == 'B200'", capacity={"requests": {"memory": "1Gi"}})),
        "matches its class and selectors$",
        True,
    ),
    (
        spec(exactly("g", GPU, 1, "device.x")),
        "can't be planned by Muster; selectors: 'device.x': device.x is not understood",
        False,
    ),
    (
        spec(exactly("g", GPU, 1, f"{OURS}.nothing == 1")),
        r"has no attribute or capacity nothing \(device gpu-\d of node",
        False,
    ),
    (spec(exactly("g", "any.muster.dev")), "means devices of types accelerator and gpu and mig and nic", False),
    (
        spec(exactly("g", MIG, allocationMode="All")),
        "All means MIG profiles 1g.10gb, .* on node a0, which overlap; give a count",
        False,
    ),
    (
        spec(exactly("g", MIG, 1, f"{OURS}.profile == '1g.10gb' && {OURS}.start == 0")),
        "tell apart partitions of one GPU .*; select them by profile, or by attributes of their GPU",
        False,
    ),
    (spec(exactly("f", FPGA, 1, f"{OURS}.index == 0")), "tell apart devices of U250", False),
    (spec(exactly("g", GPU, 1, capacity={"requests": {"milli": "1001"}})), "milli: 1001, a GPU has 1000", False),
    (
        spec(exactly("g", GPU, 1, capacity={"requests": {"milli": "x"}})),
        "capacity.requests.milli: 'x' is not a quantity",
        False,
    ),
    (spec(exactly("g", NIC, 1, capacity={"requests": {"milli": "9"}})), "only whole GPUs can be shared", False),
    (
        spec(exactly("g", GPU), exactly("m", MIG, 1, f"{OURS}.profile == '1g.10gb'")),
        r"request g \(whole GPUs\) and .* \(partitions 1g.10gb\)",
        False,
    ),
    (
        spec(exactly("a", GPU, 1, f"{MODEL} == '{H100}'"), exactly("b", GPU, 1, f"{MODEL} == '{A100}'")),
        "another request of the pod requires a different model",
        False,
    ),
    (spec(exactly("a", GPU, 33)), "claim c0: 33 devices, a claim can have 32", False),
    (spec(exactly("a", GPU), exactly("b", GPU, adminAccess=True)), "claim c0: mixes admin access", False),
    (
        spec({"name": "g", "firstAvailable": [exactly("x", GPU, 9)["exactly"] | {"name": "b"}]}),
        "request g: no node .* any of g/b$",
        True,
    ),
    (
        spec({"name": "g", "firstAvailable": [exactly("x", "gpu.misspelt")["exactly"] | {"name": "b"}]}),
        "any of g/b; g/b: there is no DeviceClass gpu.misspelt",
        True,
    ),
    (
        spec(exactly("g", GPU, 2), constraints=[{"matchAttribute": "gpu.muster.dev/nothing"}]),
        "none of the devices that match has gpu.muster.dev/nothing",
        True,
    ),
    (
        spec(exactly("g", GPU, 2), constraints=[{"matchAttribute": "example.com/numaNode"}]),
        "none of the devices that match has example.com/numaNode",
        True,
    ),
    (
        spec(
            exactly("g", GPU, 2, derivedAttributes=[{"name": PCIE_ROOT, "expression": "device.x"}]),
            constraints=[{"matchAttribute": PCIE_ROOT}],
        ),
        "derivedAttributes resource.kubernetes.io/pcieRoot: can't be planned",
        False,
    ),
    (
        spec(exactly("g", MIG, 2, f"{OURS}.profile == '1g.10gb'"), constraints=[{"matchAttribute": f"{GPU}/start"}]),
        "start: Muster cannot tell apart the partitions of one GPU",
        False,
    ),
]


@pytest.mark.parametrize(("spec", "problem", "passing"), REFUSALS)
def test_refused(spec: Spec, problem: str, passing: bool) -> None:
    with pytest.raises(pod_requests.RequestError, match=problem) as refused:
        asks(spec)
    assert refused.value.passing is passing


CONSTRAINTS: list[tuple[fleet.Fleet, list[dict[str, Any]]]] = [
    (FLEET, [{"matchAttribute": "gpu.muster.dev/productName"}]),
    (FLEET, [{"distinctAttribute": "gpu.muster.dev/uuid"}, {"distinctAttribute": "resource.kubernetes.io/pciBusID"}]),
    (RACK, [{"matchAttribute": "gpu.muster.dev/nvlinkDomain"}]),
    (FLEET, [{"requests": ["b"], "matchAttribute": "gpu.muster.dev/index"}]),
]


@pytest.mark.parametrize(("of", "constraints"), CONSTRAINTS)
def test_constraints_that_every_plan_fulfils_are_accepted(of: fleet.Fleet, constraints: list[dict[str, Any]]) -> None:
    assert asks(spec(exactly("a", GPU, 2), exactly("b", GPU), constraints=constraints), of=of).gpus == 3


def test_only_a_node_whose_nvlink_domains_differ_gets_rules_of_its_own() -> None:
    odd = named("gb200-nvl72", "t9", "11111111-0000-0000-0000-000000000000.3")
    odd = replace(odd, gpus=(*odd.gpus[:-1], replace(odd.gpus[-1], fabric_id="11111111-0000-0000-0000-000000000000.4")))
    wanted = spec(exactly("a", GPU, 2), constraints=[{"matchAttribute": "gpu.muster.dev/nvlinkDomain"}])
    usual = [named("gb200-nvl72", f"t{i}", f"11111111-0000-0000-0000-000000000000.{i}") for i in range(3)]
    values = {
        rules.nodes: [candidate.values for candidate in rules.requests[0].candidates]
        for rules in asks(wanted, of=fleets.told(*usual, odd)).device_rules
    }
    assert values == {(): [((0,),)] * 4, ("t9",): [((0,),)] * 3 + [((1,),)]}


def test_extended_resources_of_a_class_of_a_plugin_and_of_neither() -> None:
    own = fleets.pod(extended={"example.com/gpu": "2", "deviceclass.resource.kubernetes.io/nic.muster.dev": "1"})
    assert asks(pod=own, gpu="example.com/gpu") == expected(gpus=2, nics=1)
    plugged = fleets.told(named("hgx-h100", "h0"), **{"rdma/hca": "4"})
    plugged.update(
        nodes.read(
            fleets.node_object("l", {"nvidia.com/gpu.product": "L4"}, **{"nvidia.com/gpu": "4", "rdma/hca": "2"})
        )
    )
    plugged.refresh()
    gpus = fleets.pod(extended={"nvidia.com/gpu": "2", "rdma/hca": "2"})
    assert asks(pod=gpus, of=plugged) == expected(
        gpus=2, gpu_models=("nvidia.com/gpu:L4",), resources=(("rdma/hca", 2),)
    )
    assert asks(spec(exactly("g", GPU, 2)), of=plugged) == expected(gpus=2, gpu_models=(H100,))
    assert asks(pod=fleets.pod(extended={"rdma/hca": "3"}), of=plugged) == expected(resources=(("rdma/hca", 3),))


def test_claims_of_one_template_are_evaluated_once(monkeypatch: pytest.MonkeyPatch) -> None:
    evaluated, choices = [], pod_requests.choices
    monkeypatch.setattr(pod_requests, "choices", lambda *args: evaluated.append(args) or choices(*args))
    own, classes = fleets.told(named("hgx-h100", "h0")), fleets.device_classes()

    def of(name: str, gpus: int = 2, cpu_milli: int = 1) -> requests.PodRequest:
        pod = replace(fleets.pod(name), cpu_milli=cpu_milli)
        return pod_requests.of(pod, {f"{name}-claim": spec(exactly("g", GPU, gpus))}, classes, own)

    assert replace(of("a"), cpu_milli=7) == of("b", cpu_milli=7) and len(evaluated) == 1
    assert of("c", gpus=4).gpus == 4 and len(evaluated) == 2
    classes[GPU] = replace(classes[GPU], selectors=("false",))
    assert of("a").gpus == 0
    del classes[GPU]
    for name in "de":
        with pytest.raises(ValueError, match=f"claim {name}-claim"):
            of(name)


def test_asked_takes_claims_or_templates_and_names_what_is_missing() -> None:
    gpu_claim, other = spec(exactly("g", GPU)), spec(exactly("n", NIC))
    made = Claim("ml", "c", "u", "1", gpu_claim)
    own = fleets.pod(a="c", b="d")
    with pytest.raises(
        pod_requests.RequestError, match=r"spec[.]resourceClaims b: there is no ResourceClaim d$"
    ) as missing:
        pod_requests.asked(own, {("ml", "c"): made}, {})
    assert missing.value.passing
    own = replace(own, claims=(own.claims[0], replace(own.claims[1], claim="", template="t")))
    assert pod_requests.asked(own, {("ml", "c"): made}, {("ml", "t"): other}) == {"c": gpu_claim, "b": other}


def grants(name: str) -> strategies.SearchStrategy[tuple[Spec, snapshots.Grant]]:
    """Return grants on a machine, with a claim that asks for them in one to three requests."""
    machine = FLEET.machine(name).topology  # type: ignore[union-attr]

    @strategies.composite
    def draw(draw: strategies.DrawFn) -> tuple[Spec, snapshots.Grant]:
        order = tuple(draw(strategies.permutations([g.index for g in machine.gpus if not g.mig_enabled])))
        order = order[: draw(strategies.integers(1, len(order)))]
        nics = draw(strategies.integers(0, (1 << len(machine.nics)) - 1))
        first = draw(strategies.integers(1, len(order)))
        wanted = [exactly("a", GPU, first)]
        wanted += [exactly("b", GPU, len(order) - first)] if first < len(order) else []
        wanted += [exactly("n", NIC, nics.bit_count())] if nics else []
        milli = draw(strategies.integers(1, 1000)) if len(order) == 1 else 1000
        if milli < 1000:
            wanted[0]["exactly"]["capacity"] = {"requests": {"milli": str(milli)}}
        mask = sum(1 << g for g in order)
        return spec(*wanted), snapshots.Grant(0, mask, milli, order=order, nic_mask=nics)

    return draw()


@given(
    strategies.sampled_from(["h0", "a0", "v0"]).flatmap(
        lambda name: strategies.tuples(strategies.just(name), grants(name))
    )
)
def test_rows_read_back_are_the_grant_and_fulfil_every_request(
    drawn: tuple[str, tuple[Spec, snapshots.Grant]],
) -> None:
    name, (wanted, grant) = drawn
    own = FLEET.machine(name)
    assert own is not None
    ids = [f"id-{i}" for i in range(16)]
    allocated = device_assignment.assign(
        {"c": wanted}, fleets.device_classes(), FLEET.catalog(), own, device_assignment.Granted(grant, ids)
    )["c"]
    held = claims.devices_from_allocations(own.topology, allocated)
    assert (sorted(held.gpus), held.milli, held.nic_mask) == (sorted(grant.gpus), grant.milli, grant.nic_mask)
    shape = FLEET.catalog().device_set(own)
    assert shape is not None
    for request in wanted.requests:
        mine = [row for row in allocated if row.request == request.name]
        assert len(mine) == request.count
        gpus = claims.devices_from_allocations(own.topology, mine).gpus
        assert list(gpus) == [gpu for gpu in grant.gpus if gpu in gpus], "a request's GPUs are in ring order"
        text = fleets.CLASSES[request.device_class]
        assert all(cel.compile_expression(text).holds(shape.devices[row.device].seen) for row in mine)
        assert all(dict(row.consumed).get("milli") == grant.milli for row in mine if row.share_id)
    used = [row.share_id for row in allocated if row.share_id]
    assert len(set(used)) == len(used) == len(grant.gpus)


@given(strategies.data())
def test_rows_of_partitions_read_back(data: strategies.DataObject) -> None:
    own = FLEET.machine("a0")
    assert own is not None
    profile = data.draw(strategies.sampled_from(["1g.10gb", "2g.20gb", "3g.40gb", "7g.80gb"]))
    parts = [
        p for gpu in own.topology.gpus[:2] for p in claims.possible_mig_partitions(gpu) if p.profile.name == profile
    ]
    chosen = data.draw(
        strategies.lists(strategies.sampled_from(parts), min_size=1, unique_by=lambda p: (p.gpu.index, p.slice_mask))
    )
    wanted = spec(exactly("m", MIG, len(chosen), f"{OURS}.profile == '{profile}'"), exactly("f", FPGA))
    held = tuple((p.gpu.index, p.slice_mask) for p in chosen)
    grant = snapshots.Grant(0, partitions=held, accelerators=(("U250", 1),))
    allocated = device_assignment.assign(
        {"c": wanted},
        fleets.device_classes(),
        FLEET.catalog(),
        own,
        device_assignment.Granted(grant, [], ["accelerator-0"]),
    )["c"]
    read = claims.devices_from_allocations(own.topology, allocated)
    assert (read.partitions, read.accelerators) == (held, (1,))
    assert [row.request for row in allocated] == ["m"] * len(held) + ["f"]


def test_rows_are_checked_against_constraints_once_more() -> None:
    wanted = spec(exactly("g", GPU, 2), constraints=[{"matchAttribute": "resource.kubernetes.io/numaNode"}])
    assert [row.device for row in row_of(wanted, snapshots.Grant(0, 0b11, 1000))] == ["gpu-0", "gpu-1"]
    with pytest.raises(pod_requests.RequestError, match="gpu-0, gpu-7 of node h0 do not fulfil it"):
        row_of(wanted, snapshots.Grant(0, 0b10000001, 1000))


def test_gpus_that_only_their_partitions_publish_are_never_given_out_whole() -> None:
    node = fleets.nvidia_partitions("m")
    assert asks(spec(exactly("g", "mig.nvidia.com", 2)), of=node) == expected(gpus=2, mig="1g.10gb")
    whole = catalog.build_node_of_model("hgx-h100", "w")
    for item in node_slices.encode_node_as_slices(whole, driver="gpu.nvidia.com"):
        text = json.dumps(item).replace(H100, "NVIDIA H100 80GB HBM3")
        node.update(resource_slices.read(json.loads(text)))
    node.update(nodes.read(fleets.node_object("w")))
    node.refresh()
    whole_gpus = asks(spec(exactly("g", "gpu.nvidia.com", 2)), of=node)
    assert (whole_gpus.gpu_models, whole_gpus.nodes.closed) == (("H100-SXM5-80GB",), ("m",))


@pytest.mark.parametrize("naming", ["gpu-{}-mig-1g10gb-19-{}", "gpu-{}-mig-19-{}-1"])
def test_static_partitions_are_allocated_and_counted_by_the_names_of_either_nvidia_driver(naming: str) -> None:
    node = fleets.nvidia_partitions("m", naming)
    own = node.machine("m")
    assert own is not None
    wanted = spec(exactly("g", "mig.nvidia.com", 2))
    assert asks(wanted, of=node) == expected(gpus=2, mig="1g.10gb")
    assert max(own.topology.gpus[0].model.mig[0].starts) == 2, "only those that exist can be planned"
    grant = snapshots.Grant(0, 0b11, partitions=((0, 0b010), (1, 0b001)))
    granted = device_assignment.Granted(grant, [])
    rows = device_assignment.assign({"c": wanted}, fleets.device_classes(), node.catalog(), own, granted)["c"]
    assert [row.device for row in rows] == [naming.format(0, 1), naming.format(1, 0)]
    assert own.allocated_devices(rows).partitions == grant.partitions


def test_where_no_node_publishes_devices_the_driver_is_named() -> None:
    with pytest.raises(pod_requests.RequestError, match="check that the driver is running on the GPU nodes"):
        asks(spec(exactly("g", GPU)), of=fleets.told())


def test_the_catalog_follows_the_fleet() -> None:
    live = fleets.told(named("hgx-h100", "h0"))
    wanted = spec(exactly("g", GPU, 1, f"{MODEL} == '{V100}'"))
    with pytest.raises(pod_requests.RequestError, match="no device in the cluster matches"):
        asks(wanted, of=live)
    before = live.catalog()
    live.refresh()
    assert live.catalog() is before
    live.update(nodes.read(fleets.node_object("v0")))
    for item in node_slices.encode_node_as_slices(named("dgx-1v", "v0")):
        live.update(resource_slices.read(item))
    live.refresh()
    assert asks(wanted, of=live).gpu_models == (V100,)


def test_claims_of_admin_access_have_no_rows() -> None:
    own = FLEET.machine("h0")
    assert own is not None
    specs = {"a": spec(exactly("g", GPU, adminAccess=True)), "b": spec(exactly("n", NIC))}
    rows = device_assignment.assign(
        specs,
        fleets.device_classes(),
        FLEET.catalog(),
        own,
        device_assignment.Granted(snapshots.Grant(0, nic_mask=8), []),
    )
    assert {name: [row.device for row in given] for name, given in rows.items()} == {"b": ["nic-3"]}


def row_of(wanted: Spec, grant: snapshots.Grant, name: str = "h0", of: fleet.Fleet = FLEET, ids: int = 8) -> Any:
    own = of.machine(name)
    assert own is not None
    return device_assignment.assign(
        {"c": wanted},
        fleets.device_classes(),
        of.catalog(),
        own,
        device_assignment.Granted(grant, [str(i) for i in range(ids)]),
    )["c"]


def test_rows_name_the_alternative_and_the_memory_asked_for() -> None:
    more = {"capacity": {"requests": {"memory": "1000000"}}}
    listed = exactly("x", GPU, 1, f"{MODEL} == '{H100}'", **more)["exactly"] | {"name": "h"}
    (row,) = row_of(spec({"name": "g", "firstAvailable": [listed]}), snapshots.Grant(0, 4, 1000))
    assert row == claims.Allocation("gpu.muster.dev", "h0", "gpu-2", "g/h", "0", (("memory", 1 << 20), ("milli", 1000)))


def test_a_share_with_memory_is_a_larger_part_of_a_smaller_gpu() -> None:
    wanted = spec(exactly("g", GPU, 1, capacity={"requests": {"milli": "100", "memory": "20Gi"}}))
    asked = asks(wanted)
    sizes = {model: way.gpu_milli for way in (asked, *asked.alternatives) for model in way.gpu_models}
    memory = {gpu.model.name: gpu.model.memory_mib for own in FLEET.machines() for gpu in own.topology.gpus}
    assert sizes == {name: -(-20480 * 1000 // mib) for name, mib in memory.items()}
    assert asked.gpu_models == (V100,)
    (row,) = row_of(wanted, snapshots.Grant(0, 4, sizes[H100]))
    assert dict(row.consumed) == {"memory": 20 << 30, "milli": sizes[H100]}
    with pytest.raises(pod_requests.RequestError, match="milli of each GPU are needed, and the plan has 1000"):
        row_of(wanted, snapshots.Grant(0, 4, 1000))


WRONG: list[tuple[Spec, snapshots.Grant, str]] = [
    (
        spec(exactly("g", GPU, 2)),
        snapshots.Grant(0, 1, 1000),
        "it needs 2 devices of type gpu, and the plan has 1 left",
    ),
    (spec(exactly("g", GPU, 1)), snapshots.Grant(0, 3, 1000), "the plan has gpu-1, which no request asks for"),
    (spec(exactly("g", GPU, 1)), snapshots.Grant(0, 1, 1000, nic_mask=2), "the plan has nic-1, which no request"),
    (
        spec(exactly("g", GPU, 1, f"{MODEL} == '{A100}'")),
        snapshots.Grant(0, 1, 1000),
        "gpu-0 of node h0 does not match",
    ),
]


@pytest.mark.parametrize(("wanted", "grant", "problem"), WRONG)
def test_rows_of_a_grant_that_does_not_fit_are_refused(wanted: Spec, grant: snapshots.Grant, problem: str) -> None:
    with pytest.raises(pod_requests.RequestError, match=problem):
        row_of(wanted, grant)


def test_a_divisible_gpu_without_share_id_is_refused() -> None:
    with pytest.raises(ValueError, match="gpu-0 of node h0: no share id is left"):
        row_of(spec(exactly("g", GPU)), snapshots.Grant(0, 1, 1000), ids=0)


CHANNELS = "compute-domain-default-channel.nvidia.com"


def with_channels(*nodes_with: str, count: int = 1) -> fleet.Fleet:
    """Return two nodes with GPUs, some of which have IMEX channels of another driver too."""
    live = fleets.told(named("hgx-h100", "h0"), named("hgx-h100", "h1"))
    for name in nodes_with:
        channels = [{"name": f"channel-{i}", "attributes": {"type": {"string": "channel"}}} for i in range(count)]
        pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
        body = {"driver": "compute-domain.nvidia.com", "nodeName": name, "pool": pool, "devices": channels}
        live.update(resource_slices.read({"metadata": {"name": f"channels-{name}"}, "spec": body}))
    live.refresh()
    return live


def without_channels(*names: str) -> node_constraints.NodeConstraints:
    why = f"nodes that publish too few devices of class {CHANNELS}"
    return node_constraints.NodeConstraints(
        (node_constraints.build_excluded_nodes_requirement(names, why, causes.Source.OTHER_DEVICES),)
    )


def both(*wanted: Spec, of: fleet.Fleet) -> requests.PodRequest:
    theirs = "device.driver == 'compute-domain.nvidia.com'"
    own = device_classes.read(
        {"metadata": {"name": CHANNELS}, "spec": {"selectors": [{"cel": {"expression": theirs}}]}}
    )
    specs = {f"c{i}": each for i, each in enumerate(wanted)}
    return pod_requests.of(fleets.pod(), specs, fleets.device_classes() | {CHANNELS: own}, of)


def test_a_claim_of_another_driver_is_left_to_kube_scheduler_on_a_node_that_has_such_devices() -> None:
    gpus, channel = spec(exactly("g", GPU, 8)), spec(exactly("c", CHANNELS))
    assert both(gpus, channel, of=with_channels("h0", "h1", count=2)) == expected(
        gpus=8, caps=((levels.HOSTNAME, 2),), resources=((requests.device_class_resource_name(CHANNELS, 2), 1),)
    )
    assert both(gpus, channel, of=with_channels("h1")) == expected(
        gpus=8,
        caps=((levels.HOSTNAME, 1),),
        nodes=without_channels("h0"),
        resources=((requests.device_class_resource_name(CHANNELS, 1), 1),),
    )
    assert both(gpus, channel, of=with_channels()) == expected(gpus=8, nodes=without_channels("h0", "h1"))


@pytest.mark.parametrize(
    "wanted",
    [[exactly("c", CHANNELS, allocationMode="All")], [exactly("c", CHANNELS), exactly("d", CHANNELS)]],
    ids=["all of a node", "two requests"],
)
def test_pods_of_other_gangs_get_what_is_left_of_another_drivers_devices(wanted: list[dict[str, Any]]) -> None:
    request = both(spec(exactly("g", GPU)), spec(*wanted), of=with_channels("h0", "h1", count=2))
    [(resource, taken)] = request.resources
    assert taken == requests.default_node_capacity(resource) == 2
    assert request == expected(gpus=1, caps=((levels.HOSTNAME, 1),), resources=request.resources)


def test_a_claim_that_may_end_without_a_gpu_is_refused_in_true_words() -> None:
    listed = [exactly("", kind)["exactly"] | {"name": name} for name, kind in (("gpu", GPU), ("other", CHANNELS))]
    with pytest.raises(pod_requests.RequestError, match="g/other: Muster allocates another driver's devices only tog"):
        both(spec({"name": "g", "firstAvailable": listed}), of=with_channels("h0"))


def test_each_pair_of_a_claim_is_below_one_root() -> None:
    wanted = spec(exactly("g", GPU), exactly("n", NIC), constraints=[{"matchAttribute": PCIE_ROOT}])
    own = FLEET.machine("h0")
    assert own is not None
    grant = snapshots.Grant(0, 0b1001, 1000, order=(3, 0), nic_mask=0b1001)
    specs = {"a": wanted, "b": wanted}
    rows = device_assignment.assign(
        specs, fleets.device_classes(), FLEET.catalog(), own, device_assignment.Granted(grant, ["x", "y"])
    )
    assert {name: [row.device for row in given] for name, given in rows.items()} == {
        "a": ["gpu-3", "nic-3"],
        "b": ["gpu-0", "nic-0"],
    }


def test_rows_are_those_of_the_alternative_that_the_grant_is_for() -> None:
    listed = [exactly("x", GPU, count)["exactly"] | {"name": name} for name, count in (("many", 8), ("few", 2))]
    rows = row_of(spec({"name": "g", "firstAvailable": listed}), snapshots.Grant(0, 0b11, 1000))
    assert [row.request for row in rows] == ["g/few", "g/few"]


def test_an_alternative_whose_devices_lack_the_attribute_of_a_constraint_gives_way() -> None:
    listed = [exactly("", GPU, count)["exactly"] | {"name": name} for name, count in (("two", 2), ("one", 1))]
    constraint = {"matchAttribute": "example.com/numaNode", "requests": ["g/two"]}
    assert asks(spec({"name": "g", "firstAvailable": listed}, constraints=[constraint])) == expected(gpus=1)


def test_nodes_whose_devices_lack_the_attribute_of_a_constraint_are_closed() -> None:
    made = named("hgx-h100", "bare")
    bare = replace(made, gpus=tuple(replace(gpu, pcie_root="") for gpu in made.gpus))
    wanted = spec(exactly("g", GPU, 2), constraints=[{"distinctAttribute": PCIE_ROOT}])
    assert asks(wanted, of=fleets.told(named("hgx-h100", "h0"), bare)).nodes.closed == ("bare",)


def test_requests_tolerate_a_taint_however_each_reports_it() -> None:
    wide, narrow = {"key": "xid", "operator": "Exists"}, {"key": "xid", "operator": "Equal", "value": "79"}
    wanted = asks(spec(exactly("a", GPU, tolerations=[wide]), exactly("b", GPU, tolerations=[narrow])))
    assert wanted.device_tolerations == (node_constraints.Toleration("xid", value="79", effect="NoSchedule"),)
