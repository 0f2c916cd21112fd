"""Constraints on `nvlinkIsland`, `nvlinkPair`, `pcieSwitch` and `rail`, compared with a search of the published slices."""

import itertools

import pytest

from scheduler.core.model import gangs, requests
from scheduler.core.placement import engine
from scheduler.core.snapshot import snapshots
from tests.core.placement.fleets import compiled
from tests.inputs.claims import link_claims
from tests.inputs.claims.link_claims import CLAIMS, ISLAND, NUMA, PAIR, RAIL, match
from tests.inputs.claims.pod_requests import GPU, MIG, NIC, OURS, asks, cut, named
from tests.support import fleets, live
from tests.support.cluster_nodes import nodes
from tests.support.fleets import exactly, spec


def satisfies(case, entries, rows):
    attributes = {entry["name"]: entry["attributes"] for entry in entries}
    for rule in CLAIMS[case.claim]["constraints"]:
        name = (rule.get("matchAttribute") or rule["distinctAttribute"]).removeprefix(f"{GPU}/")
        covered = [device for request, device in rows if request in rule["requests"] or not rule["requests"]]
        values = {repr(attributes[device].get(name)) for device in covered}
        if "None" in values or len(values) != (1 if "matchAttribute" in rule else len(covered)):
            return False
    return len({device for _, device in rows}) == len(rows)


def is_possible(case, entries):
    each = []
    for request in CLAIMS[case.claim]["requests"]:
        kind = request["exactly"]["deviceClassName"].partition(".")[0]
        rows = [(request["name"], entry["name"]) for entry in entries if entry["name"].startswith(kind)]
        each.append(itertools.combinations(rows, request["exactly"]["count"]))
    return any(satisfies(case, entries, sum(picks, ())) for picks in itertools.product(*each))


@pytest.mark.parametrize("claim", CLAIMS)
def test_a_claim_is_served_exactly_when_the_free_devices_can_satisfy_it(claim):
    for case in link_claims.cases(claim, draws=2):
        entries, rows = case.free(), case.allocated()
        assert satisfies(case, entries, rows) if rows else not is_possible(case, entries), case


def test_the_pods_of_a_gang_take_different_islands_of_one_node():
    known = fleets.told(named("a100-pcie-pairs-crossed", "n"))
    pod = asks(spec(exactly("a", GPU, 2), exactly("n", NIC), constraints=[match(ISLAND, "a")]), of=known)
    topology = known.compile(fleets.MUSTER).topology
    answer = engine.place(snapshots.empty(topology), gangs.Gang("g", (gangs.Role("r", 2, pod),)), compiled(topology))
    assert sorted(grant.mask for grant in answer.grants) == [0b0101, 0b1010]


def test_a_gang_takes_several_values_of_an_outer_constraint_on_one_node():
    known = fleets.told(named("hgx-h100", "n"))
    pod = asks(spec(exactly("a", GPU, 2), exactly("n", NIC), constraints=[match(PAIR, "a"), match(NUMA)]), of=known)
    topology = known.compile(fleets.MUSTER).topology
    answer = engine.place(snapshots.empty(topology), gangs.Gang("g", (gangs.Role("r", 4, pod),)), compiled(topology))
    assert sorted(grant.mask for grant in answer.grants) == [0b11, 0b1100, 0b110000, 0b11000000]


def test_partitions_have_the_rail_of_their_gpu():
    known = fleets.told(cut("n"))
    small = exactly("a", MIG, 2, f"{OURS}.profile == '1g.10gb'")
    one_gpu = match(f"{GPU}/parentUUID", "a")
    pod = asks(spec(small, exactly("n", NIC), constraints=[one_gpu, match(RAIL)]), of=known)
    topology = known.compile(fleets.MUSTER).topology
    snapshot = snapshots.empty(topology)
    snapshot.take(snapshots.Grant(0, nic_mask=0b1, pods=0))
    [grant] = engine.place(snapshot, gangs.Gang("g", (gangs.Role("r", 1, pod),)), compiled(topology)).grants
    assert (grant.mask, grant.nic_mask) == (0b10, 0b10)


def test_a_node_that_a_uuid_rules_out_does_not_rule_out_its_twin():
    known = fleets.told(named("hgx-h100", "a"), named("hgx-h100", "b"))
    pod = asks(spec(exactly("g", GPU, 2, f"{OURS}.uuid.startsWith('GPU-b')"), constraints=[match(NUMA)]), of=known)
    topology = known.compile(fleets.MUSTER).topology
    [grant] = engine.place(
        snapshots.empty(topology), gangs.Gang("g", (gangs.Role("r", 1, pod),)), compiled(topology)
    ).grants
    assert topology.nodes[grant.node].name == "b"


def test_a_constraint_that_holds_on_every_node_costs_nothing():
    pod = asks(spec(exactly("a", GPU, 2), constraints=[match(ISLAND)]), of=fleets.told(named("hgx-h100", "n")))
    assert pod == requests.PodRequest(2000, 4096, gpus=2)


async def test_the_example_of_the_guide_starts_beside_a_node_with_bridged_cards(tmp_path):
    async with live.cluster(tmp_path, "hgx-h100=1,a100-pcie-pairs-crossed=1") as home:
        await home.start()
        template = live.template("pair", 2)
        template["spec"]["spec"]["devices"]["constraints"] = [match(ISLAND)]
        pods = [f"p{number}" for number in range(6)]
        await home.create(template, *(live.pod(name, claim="pair") for name in pods))
        await home.bound(*pods)
        given = [sorted(devices) for devices in (await home.claims()).values()]
        node = (await nodes(home))[1]
        bridged = [[device[-1] for device in pair] for pair in given if pair[0].startswith(node)]
        assert sorted(bridged) == [["0", "2"], ["1", "3"]]
