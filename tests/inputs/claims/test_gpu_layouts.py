"""Pods with several shares, and pods whose requests mean different GPUs."""

import asyncio
import itertools
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings, strategies

from scheduler.controller.lifecycle.views.planning import occupied_devices
from scheduler.controller.messages import refusal_messages
from scheduler.core.model import claims, gangs, reasons, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import engine, placements
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import constraints, device_assignment, pod_requests
from scheduler.inputs.cluster import fleet, subscriptions
from scheduler.inputs.objects.claims import Spec
from tests.core.placement.fleets import compiled
from tests.inputs.claims.gpu_shares import by_kube_scheduler, share, template
from tests.inputs.claims.pod_requests import GPU, MIG, MODEL, OURS, asks, cut, named
from tests.support import clocks, fleets, live
from tests.support.fleets import MUSTER, exactly, spec
from tests.support.statuses import notes
from tests.testbed.fleet import nodes, presets

NODE = fleets.told(named("hgx-h100", "h0"))
NUMA = "resource.kubernetes.io/numaNode"
LOW, HIGH = (f"device.attributes['resource.kubernetes.io'].numaNode == {numa}" for numa in (0, 1))


def ways(*wanted: Spec) -> list[tuple[int, int]]:
    pod = asks(*wanted, of=NODE)
    return [(way.gpus, way.gpu_milli) for way in (pod, *pod.alternatives)]


def allocated(
    wanted: Spec, free: list[int], pods: int = 1, of: fleet.Fleet = NODE
) -> list[tuple[claims.Allocation, ...]] | reasons.Rejection:
    """Return the rows of each pod of a gang on a node whose GPUs have so much free."""
    topology, [own] = of.compile(MUSTER).topology, of.machines()
    snapshot = snapshots.empty(topology)
    for gpu, milli in enumerate(free):
        snapshot.take(snapshots.Grant(0, 1 << gpu, 1000 - milli, pods=0))
    answer = engine.place(snapshot, gangs.Gang("g", (gangs.Role("r", pods, asks(wanted, of=of)),)), compiled(topology))
    if not isinstance(answer, placements.Placement):
        return answer
    every = []
    for grant in answer.grants:
        snapshot.take(grant)
        ids = [str(i) for i in range(device_assignment.most_shares({"c": wanted}, grant))]
        granted = device_assignment.Granted(grant, ids)
        rows = device_assignment.assign({"c": wanted}, fleets.device_classes(), of.catalog(), own, granted)["c"]
        assert (own.allocated_devices(rows).gpu_mask, own.allocated_devices(rows).milli) == (grant.mask, grant.milli)
        every.append(rows)
    return every


def gpus(wanted: Spec, free: list[int], of: fleet.Fleet = NODE) -> list[int]:
    answer = allocated(wanted, free, of=of)
    return [] if isinstance(answer, reasons.Rejection) else [int(row.device[4:]) for row in answer[0]]


def test_the_shares_of_one_request_are_of_different_gpus_and_others_may_be_of_one() -> None:
    assert ways(spec(share("a", 250, 2))) == [(2, 250)]
    assert ways(spec(share("a", 250), share("b", 250))) == [(1, 500), (2, 250)]
    assert ways(spec(share("a", 250)), spec(share("a", 500))) == [(1, 750), (2, 500)]
    assert ways(spec(share("a", 600), share("b", 600))) == [(2, 600)]
    assert ways(spec(exactly("a", GPU), share("b", 100), share("c", 100))) == [(2, 1000)]
    assert ways(spec(share("a", 250, 1, LOW), share("b", 250, 1, HIGH))) == [(2, 250)]
    apart = [{"distinctAttribute": "gpu.muster.dev/uuid"}]
    assert ways(spec(share("a", 250), share("b", 250), constraints=apart)) == [(2, 250)]


def test_two_shares_take_two_gpus_where_none_has_capacity_for_both() -> None:
    two = spec(share("a", 300), share("b", 300))
    assert gpus(two, [0, 300, 0, 600, 0, 0, 0, 0]) == [3, 3]
    assert gpus(two, [0, 300, 0, 500, 0, 0, 0, 0]) == [1, 3]
    refusal = allocated(spec(share("a", 300, 2)), [0, 0, 0, 1000, 0, 0, 0, 0])
    assert isinstance(refusal, reasons.Rejection) and not refusal.permanent
    assert "0.3 of each of 2 GPUs" in refusal_messages.detail(refusal)


def test_shares_that_fill_a_gpu_get_none_that_can_not_be_divided() -> None:
    assert gpus(spec(share("a", 500), share("b", 500)), [1000, 1000, 0, 0, 0, 0, 0, 0], fleets.told(cut("a0"))) == []


def test_a_request_leaves_the_gpu_that_another_can_not_do_without() -> None:
    wanted = spec(exactly("any", GPU), exactly("one", GPU, 1, f"{OURS}.index == 0"))
    assert gpus(wanted, [1000, 0, 0, 0, 0, 1000, 0, 0]) == [5, 0]
    assert gpus(wanted, [0] + [1000] * 7) == []


def test_requests_may_be_for_two_models_that_one_node_has() -> None:
    machine, other = named("hgx-h100", "h0"), catalog.build_node_of_model("l40s-8", "l").gpus[0].model
    mixed = fleets.told(replace(machine, gpus=(*machine.gpus[:7], replace(machine.gpus[7], model=other))))
    wanted = spec(
        exactly("a", GPU, 1, f"{MODEL} == '{other.name}'"), exactly("b", GPU, 1, f"{MODEL} != '{other.name}'")
    )
    assert gpus(wanted, [0, 0, 1000, 0, 0, 0, 0, 1000], mixed) == [7, 2]


def test_each_share_has_the_memory_that_it_asks_for_on_every_model() -> None:
    memory = {"requests": {"milli": "100", "memory": "16Gi"}}
    pod = asks(spec(exactly("a", GPU, capacity=memory), share("b", 100, 1, f"{MODEL}.startsWith('H100')")))
    assert (pod.gpus, pod.gpu_milli) == (1, 301)
    assert ways(spec(exactly("a", GPU, capacity=memory, allocationMode="All"))) == [(8, 201)]


SUITING = strategies.frozensets(strategies.integers(0, 4), min_size=1)


@given(
    strategies.lists(strategies.tuples(strategies.integers(1, 2), SUITING), min_size=2, max_size=3),
    strategies.sampled_from([300, 1000]),
    strategies.lists(strategies.sampled_from([0, 300, 700, 1000, 1000]), min_size=5, max_size=5),
    strategies.integers(1, 3),
    strategies.booleans(),
)
def test_a_gang_is_placed_exactly_if_a_search_of_all_choices_finds_gpus(
    asked: list[tuple[int, frozenset[int]]], milli: int, free: list[int], pods: int, one_numa: bool
) -> None:
    each = (share(f"r{i}", milli, count, f"{OURS}.index in {sorted(own)}") for i, (count, own) in enumerate(asked))
    rules = [{"distinctAttribute": "gpu.muster.dev/uuid"}, *[{"matchAttribute": NUMA}] * one_numa]
    picks = itertools.product(*(itertools.combinations(own, count) for count, own in asked))
    choices = {tuple(sorted(sum(pick, ()))) for pick in picks}
    choices = {own for own in choices if len(set(own)) == len(own) and (not one_numa or own[-1] < 4)}

    def fit(taken: list[int]) -> bool:
        return all(count * milli <= free[gpu] for gpu, count in Counter(taken).items())

    possible = any(fit([*itertools.chain(*all_)]) for all_ in itertools.combinations_with_replacement(choices, pods))
    answer = allocated(spec(*each, constraints=rules), [*free, 0, 0, 0], pods)
    assert isinstance(answer, list) == possible
    if isinstance(answer, list):
        assert fit([int(row.device[4:]) for rows in answer for row in rows])
        for rows in answer:
            assert tuple(sorted(int(row.device[4:]) for row in rows)) in choices
            assert all(int(row.device[4:]) in asked[int(row.request[1:])][1] for row in rows)


def test_the_shares_of_one_request_may_have_to_differ() -> None:
    assert sorted(
        gpu // 4 for gpu in gpus(spec(share("a", 9, 2), constraints=[{"distinctAttribute": NUMA}]), FREE)
    ) == [0, 1]


def test_shares_may_select_more_different_sets_of_gpus_than_a_request_has_parts() -> None:
    node = fleets.told(named("dgx-2", "d"))
    asked = [share(f"r{i}", 600, 1, f"{OURS}.index == {15 - i}") for i in range(requests.MAX_PARTS + 1)]
    assert gpus(spec(*asked), [1000] * 16, node) == list(range(15, 6, -1))


def test_whole_gpus_beside_partitions_are_refused() -> None:
    wanted = spec(exactly("a", GPU), exactly("b", MIG, 1, f"{OURS}.profile == '1g.10gb'"))
    with pytest.raises(
        pod_requests.RequestError, match=r"p: claim c0: request a \(whole GPUs\) and request b \(partit"
    ):
        asks(wanted)


def test_claims_are_in_each_others_way_by_what_they_have_of_each_gpu() -> None:
    def held(*shares: tuple[int, int]) -> claims.AllocatedDevices:
        rows = [claims.Allocation(GPU, "h0", f"gpu-{gpu}", "g", "id", (("milli", milli),)) for gpu, milli in shares]
        return claims.devices_from_allocations(named("hgx-h100", "h0"), rows)

    assert occupied_devices.overlap(held((0, 300), (0, 300)), held((0, 500)))
    assert not occupied_devices.overlap(held((0, 200), (1, 800)), held((0, 500)))


@clocks.virtual
async def test_such_pods_run_and_keep_their_gpus_from_others_after_a_restart(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        await home.create(template("wide", share("a", 600, 2)), template("both", share("a", 450), share("b", 450)))
        await home.create(template("numa", exactly("a", GPU, 1, LOW), exactly("b", GPU, 3, HIGH)))
        await home.create(template("last", share("a", 500, 2)), template("small", share("a", 400, 3)))
        for name in ("numa", "wide", "both"):
            await home.create(live.pod(name, claim=name))
            await home.bound(name)
        await home.stop()
        await home.start()
        await home.create(live.pod("last", claim="last"))
        assert "GangWaiting" in " ".join(await home.until(lambda: notes(home, "last")))
        await home.create(live.pod("small", claim="small"))
        await home.bound("small")
        given = {pod: [int(name[-1]) for name in own] for pod, own in (await home.claims()).items()}
        assert [gpu // 4 for gpu in given["numa"]] == [0, 1, 1, 1]
        assert {pod: len(set(own)) for pod, own in given.items()} == {"numa": 4, "wide": 2, "both": 1, "small": 3}
        assert set(given["small"]) == set(range(8)) - {*given["numa"], *given["both"]}


@clocks.virtual
async def test_a_pod_that_waits_gets_the_gpus_that_suit_it_of_a_new_node(tmp_path: Path) -> None:
    first, second = nodes.bodies(presets.read("hgx-h100=2"), 37)
    async with live.cluster(tmp_path, "") as home:
        await live.furnish(home.api, [first])
        await home.start()
        await home.create(template("numa", exactly("a", GPU, 1, LOW), exactly("b", GPU, 1, HIGH)), live.pod("full"))
        await home.bound("full")
        await home.create(live.pod("late", claim="numa"))
        await home.until(lambda: notes(home, "late"))
        assert home.scheduler is not None and home.scheduler.loop is not None
        by_node = home.scheduler.loop.cache.gangs.subscriptions.subscribers(subscriptions.DEVICES)
        assert by_node == {"default/pod-late"}
        await live.furnish(home.api, [tuple(body for body in second if body.path == nodes.NODES)])
        node = f"{nodes.NODES}/sim-b00-r00-n01"
        await home.api.patch(node, {"spec": {"unschedulable": True}})
        await asyncio.sleep(5)
        await live.furnish(home.api, [tuple(body for body in second if body.path != nodes.NODES)])
        await asyncio.sleep(5)
        await home.api.patch(node, {"spec": {"unschedulable": False}})
        await home.bound("late")
        assert [int(name[-1]) // 4 for name in (await home.claims())["late"]] == [0, 1]
        assert not [note for note in await notes(home, "late") if "GangRolledBack" in note]


@clocks.virtual
async def test_unequal_shares_that_kube_scheduler_has_given_count_as_they_are(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start()
        await by_kube_scheduler(home, "rest", *((gpu, 1000) for gpu in range(3, 8)))
        await by_kube_scheduler(home, "a", (0, 100), (1, 600))
        await by_kube_scheduler(home, "b", (0, 550), (2, 1000))
        await home.create(template("large", share("a", 400, 2)), template("small", share("a", 350, 2)))
        await home.create(live.pod("large", claim="large"))
        await asyncio.sleep(10)
        assert (await home.pods())["large"]["spec"].get("schedulingGates")
        assert not await notes(home, "b")
        await home.create(live.pod("small", claim="small"))
        await home.bound("small")


ROOT = "resource.kubernetes.io/pcieRoot"
FREE = [1000] * 8


def ruled(asked: list[dict[str, Any]], *rules: tuple[str, str, str]) -> Spec:
    """Return a claim; a rule is its kind, its attribute, and the letters of its requests."""
    written = tuple({f"{kind}Attribute": attribute, "requests": list(names)} for kind, attribute, names in rules)
    return Spec(spec(*asked).requests, constraints=written)


def value(gpu: int, attribute: str) -> object:
    [shape], [own] = NODE.catalog().device_sets, NODE.machines()
    [(_, only)] = constraints.published_values(shape.devices[f"gpu-{gpu}"].seen, own.identities, attribute)
    return only


def test_two_of_three_gpus_differ_or_agree() -> None:
    asked = [exactly("a", GPU, 2), exactly("b", GPU, 1)]
    first, second, _ = gpus(ruled(asked, ("distinct", NUMA, "a")), FREE)
    assert value(first, NUMA) != value(second, NUMA)
    assert not gpus(ruled(asked, ("distinct", NUMA, "a")), [1000] * 4 + [0] * 4)
    *pair, third = gpus(ruled(asked, ("match", NUMA, "a")), [1000, 0, 0, 0, 0, 1000, 0, 1000])
    assert (sorted(pair), third) == ([5, 7], 0)


def test_the_pods_of_a_gang_take_different_groups_of_one_node() -> None:
    answer = allocated(ruled([exactly("a", GPU, 3), exactly("b", GPU, 1)], ("match", NUMA, "a")), FREE, pods=2)
    assert not isinstance(answer, reasons.Rejection) and len(answer) == 2


def test_shares_keep_to_it_too() -> None:
    first, second, _ = gpus(ruled([share("a", 250, 2), share("b", 250)], ("distinct", NUMA, "a")), FREE)
    assert value(first, NUMA) != value(second, NUMA)


RULES = strategies.tuples(
    strategies.sampled_from(["match", "distinct"]),
    strategies.sampled_from([NUMA, ROOT]),
    strategies.sampled_from(["a", "b", "ab", "bc", "ac"]),
)


@settings(deadline=None, max_examples=150)
@given(
    strategies.lists(strategies.integers(1, 2), min_size=3, max_size=3).filter(lambda counts: sum(counts) < 6),
    strategies.lists(RULES, min_size=1, max_size=2),
    strategies.sets(strategies.integers(0, 7), min_size=3, max_size=6),
    strategies.booleans(),
)
def test_a_pod_starts_if_and_only_if_some_choice_fulfils_its_constraints(
    counts: list[int], rules: list[tuple[str, str, str]], free: set[int], selects: bool
) -> None:
    owners = "".join(name * count for name, count in zip("abc", counts, strict=True))
    values = {attribute: [value(gpu, attribute) for gpu in range(8)] for attribute in (NUMA, ROOT)}

    def fulfils(choice: tuple[int, ...]) -> bool:
        for kind, attribute, names in rules:
            own = [values[attribute][gpu] for gpu, owner in zip(choice, owners, strict=True) if owner in names]
            if len(set(own)) != (1 if kind == "match" else len(own)):
                return False
        return not selects or all(values[NUMA][gpu] == 1 for gpu in choice[: counts[0]])

    selectors = {"a": (HIGH,) if selects else ()}
    asked = [exactly(name, GPU, count, *selectors.get(name, ())) for name, count in zip("abc", counts, strict=True)]
    chosen = gpus(ruled(asked, *rules), [1000 * (gpu in free) for gpu in range(8)])
    assert bool(chosen) == any(map(fulfils, itertools.permutations(free, len(owners))))
    assert not chosen or (fulfils(tuple(chosen)) and free.issuperset(chosen))
