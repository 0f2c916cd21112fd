"""Claims for the cards of accelerator.muster.dev, alone on their nodes and beside GPUs.

Muster does not choose among the counted cards of one product, and does not align them with other devices. A node is
skipped if only some of those cards match a selector or satisfy a constraint. The claim is refused if that leaves no
node of the cluster, or none that the pod names, or if a constraint would restrict the choice of both counted cards and
other devices.

One request cannot get both counted cards and cards that are scheduled as GPUs. On a node with four MI300X and two Alveo
U250, a request for five cards does not fit, and ``allocationMode: All`` without a selector skips the node.
"""

import asyncio
import functools
import json
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from scheduler.common.http import extender_messages
from scheduler.core.accounting import statements
from scheduler.core.model import devices
from scheduler.endpoints.explain import explain_usage
from tests.scenarios.device_sources import sources
from tests.scenarios.device_sources.sources import FPGA, H100, allocated, define, furnish, request
from tests.support import live, mock_clusters, scenarios
from tests.support.mock_clusters import Gang, MockCluster

pytestmark = pytest.mark.regression

type Play = Callable[[MockCluster], Awaitable[None]]
U280, GPU = "Alveo-U280", "gpu.muster.dev"
MI300X, MI325X = ["MI300X"] * 8, ["MI325X"] * 8
NUMA = "resource.kubernetes.io/numaNode"


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[Play], None]:
    """Return a function that plays a story on two nodes."""
    return functools.partial(scenarios.run, tmp_path, monkeypatch, fleet="hgx-h100=2")


async def start(cluster: MockCluster, name: str, template: int, pods: int = 1, **more) -> list[tuple[str, str]]:
    """Submit a Job, and return the devices that it gets."""
    await asyncio.sleep(2)
    cluster.submit(Gang(name, "job", pods, template, **more))
    await asyncio.sleep(30)
    return allocated(cluster, name)


def cards(*numbers: int) -> list[str]:
    return [f"accelerator-{number}" for number in numbers]


def of_product(count: int, product: str) -> dict:
    return request(count, f'productName == "{product}"')


PLACED = {
    "product": ([MI300X, MI325X], [of_product(8, "MI325X")], cards(*range(8))),
    "kind": ([MI300X, ["Gaudi3"] * 2], [request(2, 'kind == "npu"')], cards(0, 1)),
    "prefix of the product": ([["Gaudi3"], ["MI325X"]], [request(1, 'productName.startsWith("MI")')], cards(0)),
    "no selector, two kinds": ([["MI300X"], ["Gaudi3"] * 2], [request(2)], cards(0, 1)),
    "no selector, beside GPUs": ([["MI300X"], [H100, FPGA, FPGA]], [request(2)], cards(0, 1)),
    "never a GPU for a card": ([[H100], ["MI300X"]], [request(1)], cards(0)),
    "one of two products": ([MI300X, ["MI300X", "MI325X"]], [of_product(1, "MI325X")], cards(1)),
    "both products": (
        [MI300X, ["MI300X", "MI325X"]],
        [of_product(1, "MI325X"), of_product(1, "MI300X")],
        cards(0, 1),
    ),
    "one card by its index": ([["MI300X"], MI300X], [request(1, "index == 5")], cards(5)),
    "product beside GPUs": ([[H100, FPGA], [H100, FPGA, U280]], [of_product(1, U280)], cards(1)),
    "two products of a kind beside GPUs": (
        [[H100, FPGA], [H100, FPGA, U280]],
        [request(2, 'kind == "fpga"')],
        cards(0, 1),
    ),
    "any card and a named one": ([[H100], [H100, FPGA, U280]], [request(1), of_product(1, FPGA)], cards(0, 1)),
    "GPUs and a card": (
        [[FPGA] * 2, [H100, FPGA]],
        [request(8, device_class=GPU), request(1)],
        [*cards(0), *(f"gpu-{number}" for number in range(8))],
    ),
    "AMD GPU and FPGA": (
        [[FPGA], [FPGA, "MI300X"]],
        [request(1, 'kind == "gpu-amd"'), request(1, 'kind == "fpga"')],
        cards(0, 1),
    ),
    "all, alone": ([[H100], ["MI300X"] * 3], [request(0, allocationMode="All")], cards(0, 1, 2)),
    "all, beside GPUs": ([[H100], [H100, FPGA, U280]], [request(0, allocationMode="All")], cards(0, 1)),
    "index, FPGAs elsewhere": ([[H100, FPGA, FPGA], MI300X], [request(1, "index == 1")], cards(1)),
    "index, the only FPGA": ([[H100, FPGA, FPGA], [H100, U280, FPGA]], [request(1, "index == 1")], cards(1)),
    "all, two kinds elsewhere": (
        [["MI300X", "MI300X", FPGA], ["MI300X"] * 2],
        [request(0, allocationMode="All")],
        cards(0, 1),
    ),
    "more than a mask holds": ([[H100], ["Wormhole"] * 32], [request(32)], cards(*range(32))),
}


@pytest.mark.parametrize("case", PLACED)
def test_a_claim_gets_the_cards_that_it_selects(run, case: str) -> None:
    """Only the second node suits."""
    products, requests, expected = PLACED[case]

    async def play(cluster: MockCluster) -> None:
        _, second = await furnish(cluster, *products)
        given = await start(cluster, "train", define(cluster, 1, *requests))
        assert given == sorted((second, name) for name in expected), scenarios.message(cluster, "job-train")
        await cluster.restart()
        await asyncio.sleep(30)
        assert allocated(cluster) == given and "default/job-train" in scenarios.machine(cluster).placed_gangs

    run(play)


REFUSED = {
    "too many": ([MI300X, MI300X], request(9), "9 MI300X cards"),
    "too many beside GPUs": ([[H100, FPGA], [H100]], request(2), FPGA),
    "a share": ([MI300X, MI300X], request(1, capacity={"requests": {"milli": "500"}}), "of type accelerator"),
    "all of two kinds": ([[H100], ["MI300X", FPGA]], request(0, allocationMode="All"), f"{FPGA} and MI300X"),
    "one counted card of several": ([[H100, FPGA, FPGA], [H100]], request(1, "index == 1"), FPGA),
    "a GPU": ([MI300X, MI300X], request(1, device_class=GPU), f"DeviceClass {GPU}"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_a_claim_that_cannot_be_served_is_told_what_it_asked_for(run, case: str) -> None:
    products, asked, words = REFUSED[case]

    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, *products)
        assert not await start(cluster, "train", define(cluster, 1, asked))
        assert words in scenarios.message(cluster, "job-train")

    run(play)


CONSTRAINED = {
    "distinct products": ([[FPGA] * 4, [H100, FPGA, FPGA, U280]], {"distinctAttribute": f"{GPU}/productName"}, (0, 2)),
    "one product": ([["MI300X"], [H100, U280, FPGA, FPGA]], {"matchAttribute": f"{GPU}/productName"}, (1, 2)),
    "one kind": ([[H100, FPGA, "Gaudi3"], [H100, FPGA, U280]], {"matchAttribute": f"{GPU}/kind"}, (0, 1)),
    "one NUMA node": ([[H100, FPGA, *["Gaudi3"] * 3, FPGA], [H100, FPGA, FPGA]], {"matchAttribute": NUMA}, (0, 1)),
    "no node": ([[H100], [H100, FPGA, FPGA]], {"distinctAttribute": f"{GPU}/productName"}, ()),
}


@pytest.mark.parametrize("case", CONSTRAINED)
def test_counted_cards_satisfy_a_constraint_or_the_message_names_it(run, case: str) -> None:
    products, constraint, expected = CONSTRAINED[case]

    async def play(cluster: MockCluster) -> None:
        _, second = await furnish(cluster, *products)
        asked = request(2, 'kind == "fpga"' if case == "one NUMA node" else "")
        given = await start(cluster, "train", define(cluster, 1, asked, constraints=[constraint]))
        assert given == [(second, name) for name in cards(*expected)]
        assert given or f"constraint on {GPU}/productName" in scenarios.message(cluster, "job-train")

    run(play)


@pytest.mark.parametrize(
    ("asked", "constraints", "words"),
    [
        (request(1, "index == 1"), [], f"tell apart devices of {FPGA}"),
        (request(2), [{"distinctAttribute": f"{GPU}/productName"}], f"constraint on {GPU}/productName"),
    ],
    ids=["selector", "constraint"],
)
def test_a_pod_that_is_pinned_to_a_skipped_node_is_told_why(run, asked: dict, constraints: list, words: str) -> None:
    async def play(cluster: MockCluster) -> None:
        _, second = await furnish(cluster, ["MI300X", "MI325X"], [H100, FPGA, FPGA])
        assert not await start(cluster, "train", define(cluster, 1, asked, constraints=constraints), node=second)
        assert words in scenarios.message(cluster, "job-train")

    run(play)


def test_pods_that_wait_for_gpus_do_not_get_the_cards_of_a_new_node(run) -> None:
    async def play(cluster: MockCluster) -> None:
        first, second = await furnish(cluster, [H100], [])
        await start(cluster, "elastic", 8, pods=2, least=1)
        await start(cluster, "claim", 8)
        await start(cluster, "plugin", 8, resource=mock_clusters.GPU)
        sources.publish(cluster, sources.machine(second, MI300X))
        await asyncio.sleep(120)
        assert {node for node, _ in allocated(cluster)} == {first}
        assert scenarios.running(cluster) == {"elastic"}
        assert not [each["message"] for each in cluster.of("events") if each["reason"] == "GangRolledBack"]
        assert len(await start(cluster, "cards", define(cluster, 3, request(8)))) == 8

    run(play)


def test_cards_are_aligned_with_each_other_and_with_a_nic(run) -> None:
    async def play(cluster: MockCluster) -> None:
        _, node = await furnish(cluster, [H100], MI300X)
        await start(cluster, "first", define(cluster, 1, request(1, "index == 0")))
        nic = request(1, device_class="nic.muster.dev")
        given = await start(
            cluster, "train", define(cluster, 4, request(4), nic, constraints=[{"matchAttribute": NUMA}])
        )
        assert given, scenarios.message(cluster, "job-train")
        *own, port = (name for _, name in given)
        assert own == cards(4, 5, 6, 7)
        assert {each.device_name: each.numa for each in sources.machine(node, ()).nics}[port] == 1

    run(play)


def test_a_mig_partition_comes_with_the_card_beside_it(run) -> None:
    async def play(cluster: MockCluster) -> None:
        _, node = await furnish(cluster, [FPGA], [H100, FPGA])
        made = sources.machine(node, [H100, FPGA])
        sources.publish(cluster, replace(made, gpus=(replace(made.gpus[0], mig_enabled=True), *made.gpus[1:])))
        partition = request(1, 'profile == "1g.10gb"', "mig.muster.dev")
        card, part = await start(cluster, "train", define(cluster, 1, partition, request(1)))
        assert card == (node, "accelerator-0") and devices.PARTITION_INFIX in part[1]

    run(play)


@pytest.mark.parametrize("products", [["MI300X"] * 2, [H100, FPGA, FPGA]], ids=["alone", "beside GPUs"])
def test_a_tainted_card_gets_no_pod(run, products: list[str]) -> None:
    async def play(cluster: MockCluster) -> None:
        _, node = await furnish(cluster, [H100], products)
        taints = {"accelerator-0": [{"key": "example.com/broken", "effect": "NoSchedule"}]}
        sources.publish(cluster, sources.machine(node, products), taints=taints)
        assert await start(cluster, "first", define(cluster, 1, request(1))) == [(node, "accelerator-1")]
        assert not await start(cluster, "second", 1)
        assert not [each["message"] for each in cluster.of("events") if each["reason"] == "GangRolledBack"]

    run(play)


@pytest.mark.parametrize("products", [["MI300X"] * 2, [H100, FPGA, FPGA]], ids=["alone", "beside GPUs"])
def test_a_card_that_kube_scheduler_has_allocated_is_taken(run, products: list[str]) -> None:
    async def play(cluster: MockCluster) -> None:
        _, node = await furnish(cluster, [H100], products)
        spec = live.template("other", 1, sources.CARDS)["spec"]["spec"]
        cluster.create(mock_clusters.CLAIMS, {"metadata": {"name": "other"}, "spec": spec})
        row = {"request": "gpus", "driver": GPU, "pool": node, "device": "accelerator-0"}
        cluster.patch(
            mock_clusters.CLAIMS, "other", {"status": {"allocation": {"devices": {"results": [row]}}}}, "status"
        )
        assert await start(cluster, "first", define(cluster, 1, request(1))) == [(node, "accelerator-1")]
        assert not await start(cluster, "second", 1)

    run(play)


@pytest.mark.parametrize(("before", "after"), [([H100], []), ([], [H100])], ids=["GPUs vanish", "GPUs appear"])
def test_a_running_pod_keeps_its_card_while_the_gpus_of_its_node_change(
    run, before: list[str], after: list[str]
) -> None:
    async def play(cluster: MockCluster) -> None:
        _, node = await furnish(cluster, [], [*before, FPGA, FPGA])
        first = await start(cluster, "first", define(cluster, 1, request(1)))
        sources.publish(cluster, sources.machine(node, [*after, FPGA, FPGA]), generation=2)
        assert len(await start(cluster, "second", 1)) == 1
        assert not await start(cluster, "third", 1)
        assert allocated(cluster, "first") == first and len(allocated(cluster)) == 2
        assert not [each["message"] for each in cluster.of("events") if each["reason"] == "GangRolledBack"]
        assert bool(await start(cluster, "gpus", 8)) == bool(after)
        scenarios.machine(cluster).check_invariants()

    run(play)


@pytest.mark.parametrize("main", [[H100], MI300X], ids=["NVIDIA", "AMD"])
@pytest.mark.parametrize("names_the_gpus", [False, True])
def test_an_fpga_beside_gpus_counts_only_against_a_quota_that_names_it(
    run, main: list[str], names_the_gpus: bool
) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, *[[*main, FPGA, FPGA, U280]] * 2)
        of_gpus = {"nominal": 3, "borrowingLimit": 0} | ({"gpuModel": main[0]} if names_the_gpus else {})
        sources.add_tenant(cluster, "free", of_gpus)
        sources.add_tenant(cluster, "bound", of_gpus, {"gpuModel": FPGA, "nominal": 1, "borrowingLimit": 0})
        gpu = request(1, device_class=GPU) if main == [H100] else of_product(1, "MI300X")
        both = define(cluster, 1, gpu, of_product(1, FPGA))
        assert len(await start(cluster, "first", both, tenant="bound")) == 2
        assert not await start(cluster, "second", both, tenant="bound")
        assert FPGA in scenarios.message(cluster, "job-second")
        cluster.end("second")
        any_fpga = define(cluster, 2, gpu, request(1, 'kind == "fpga"'))
        given = await start(cluster, "other", any_fpga, tenant="bound")
        assert f"accelerator-{2 if main == [H100] else 10}" in {name for _, name in given}
        assert len(await start(cluster, "many", both, pods=3, tenant="free")) == 6
        assert [float(sources.tenant_status(cluster, name)["used"]) for name in ("bound", "free")] == [2, 3]

    run(play)


def test_a_quota_that_omits_a_product_borrows_no_counted_cards_and_gets_no_whole_ones(run) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, [H100, FPGA], [FPGA])
        sources.add_tenant(cluster, "a", {"gpuModel": H100, "nominal": 8})
        both = define(cluster, 1, request(1, device_class=GPU), request(1))
        assert len(await start(cluster, "both", both, tenant="a")) == 2
        assert not await start(cluster, "whole", define(cluster, 2, request(1)), tenant="a")
        status = sources.tenant_status(cluster, "a")
        assert not any(float(each.get("borrowed", 0)) for each in (status, *status["gpuModels"])), status

    run(play)


def test_an_owner_reclaims_fpgas_from_a_tenant_whose_quota_does_not_name_them(run) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, [H100, FPGA], [H100])
        sources.add_tenant(cluster, "other", {"nominal": 8})
        sources.add_tenant(cluster, "owner", {"nominal": 8}, {"gpuModel": FPGA, "nominal": 1})
        both = define(cluster, 1, request(1, device_class=GPU), request(1))
        await start(cluster, "first", both, tenant="other")
        await start(cluster, "second", both, tenant="owner")
        await asyncio.sleep(600)
        assert [scenarios.count_running(cluster, name) for name in ("first", "second")] == [0, 1]
        assert cluster.made == {"first": 2, "second": 1}

    run(play)


def test_a_quota_for_one_product_leaves_a_tenant_no_other(run) -> None:
    async def play(cluster: MockCluster) -> None:
        _, second = await furnish(cluster, MI300X, MI325X)
        sources.add_tenant(cluster, "a", {"gpuModel": "MI325X", "nominal": 8})
        assert {node for node, _ in await start(cluster, "first", define(cluster, 8, request(8)), tenant="a")} == {
            second
        }
        assert not await start(cluster, "second", 8, tenant="a")

    run(play)


def test_a_waiting_job_is_told_which_cards_it_lacks(run) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, [H100], ["Gaudi3"] * 2)
        await start(cluster, "first", define(cluster, 2, request(2)))
        await start(cluster, "second", 2)
        assert "2 Gaudi3 cards" in scenarios.message(cluster, "job-second")

    run(play)


def test_gpu_hours_include_whole_cards_and_name_counted_ones_as_missing(run) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, [H100, FPGA], MI300X)
        await start(cluster, "train", define(cluster, 4, of_product(4, "MI300X")))
        await asyncio.sleep(3600 - 30)
        statement = statements.build_usage_statement(cluster.home.scheduler.loop.current_account(), ("model",))
        assert statement.rows["", "", "MI300X"]["used"] == pytest.approx(4, rel=0.01)
        assert statement.omitted == [FPGA]

    run(play)


def test_gpu_hours_say_which_cards_of_a_product_are_missing(run) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, [H100, FPGA, U280], [FPGA])
        await asyncio.sleep(60)
        notes = explain_usage._notes(
            statements.build_usage_statement(cluster.home.scheduler.loop.current_account(), ())
        )
        assert f"{FPGA} (only the cards beside GPUs), {U280}." in "".join(notes)

    run(play)


def test_a_configuration_for_gpus_is_refused_on_cards_as_the_driver_would(run) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, MI300X, MI300X)
        parameters = {"apiVersion": "gpu.muster.dev/v1alpha1", "kind": "GpuConfig", "sharing": {"strategy": "MPS"}}
        config = [{"requests": ["r0"], "opaque": {"driver": GPU, "parameters": parameters}}]
        assert not await start(cluster, "train", define(cluster, 1, request(1), config=config))
        assert "accelerator-0, which takes none" in scenarios.message(cluster, "job-train")

    run(play)


def test_the_extender_prefers_the_node_with_cards_for_a_claim_of_cards(run) -> None:
    async def play(cluster: MockCluster) -> None:
        names = await furnish(cluster, [H100], MI300X)
        pod = live.pod("plain", claim=f"gpus-{define(cluster, 2, request(2))}", gated=False)
        pod["metadata"]["labels"] = {"gang": "plain"}
        sent = json.dumps({"Pod": cluster.create("pods", pod)}).encode()
        await asyncio.sleep(2)
        ranks = cluster.home.scheduler.decisions().ranks(extender_messages.read_preemption(sent).pod, names)
        with_gpus, with_cards = ranks.places
        assert with_cards > with_gpus

    run(play)


@pytest.mark.parametrize("parent", [False, True], ids=["own quota", "quota of the parent"])
def test_an_elastic_job_is_charged_for_the_fpgas_that_it_has_as_it_shrinks_and_grows(run, parent: bool) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, *[[H100, *[FPGA] * 4]] * 2)
        sources.add_tenant(cluster, "limited", {"nominal": 16}, {"gpuModel": FPGA, "nominal": 3, "borrowingLimit": 0})
        tenant = "team" if parent else "limited"
        if parent:
            sources.add_tenant(cluster, "team", {"nominal": 16}, parent="limited")
        both = define(cluster, 1, request(1, device_class=GPU), request(1))

        def state() -> tuple[int, int, int]:
            used = scenarios.machine(cluster).ledger.use.used_milli("limited", FPGA) // 1000
            return scenarios.count_running(cluster, "elastic"), scenarios.count_running(cluster, "urgent"), used

        await start(cluster, "elastic", both, pods=6, least=1, tenant=tenant)
        assert state() == (3, 0, 3)
        await start(cluster, "urgent", both, pods=2, priority=1000, tenant=tenant)
        await asyncio.sleep(120)
        assert state() == (1, 2, 3)
        cluster.end("urgent")
        await asyncio.sleep(900)
        assert state() == (3, 0, 3)
        cluster.end("elastic")
        await asyncio.sleep(60)
        assert state() == (0, 0, 0)

    run(play)


def test_a_quota_for_all_models_gives_no_claim_on_fpgas_that_another_tenant_borrows(run) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, [H100, FPGA, U280], [H100])
        sources.add_tenant(cluster, "gpus", {"nominal": 8})
        sources.add_tenant(cluster, "cards", {"gpuModel": FPGA, "nominal": 0}, {"gpuModel": U280, "nominal": 1})
        both = define(cluster, 2, request(2))
        await start(cluster, "first", both, priority=100, tenant="cards")
        await start(cluster, "second", both, tenant="gpus")
        await asyncio.sleep(300)
        assert cluster.made == {"first": 1, "second": 1}

    run(play)


def test_two_tenants_that_each_own_one_device_of_a_pod_do_not_take_turns(run) -> None:
    async def play(cluster: MockCluster) -> None:
        await furnish(cluster, [H100, FPGA], [])
        for tenant, model, nominal in (("gpus", H100, 8), ("cards", FPGA, 1)):
            sources.add_tenant(cluster, tenant, {"nominal": 8}, {"gpuModel": model, "nominal": nominal})
        both = define(cluster, 1, request(8, device_class=GPU), request(1))
        await start(cluster, "first", both, tenant="cards")
        await start(cluster, "second", both, tenant="gpus")
        await asyncio.sleep(600)
        assert cluster.made == {"first": 2, "second": 1}

    run(play)
