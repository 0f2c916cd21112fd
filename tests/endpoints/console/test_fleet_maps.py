"""The map is sent whole once, and then what has changed."""

from collections.abc import Iterable
from dataclasses import replace

from scheduler.common.apiserver import readable_namespaces
from scheduler.core.gang import decision_machine, events
from scheduler.core.model import devices
from scheduler.core.snapshot import snapshots
from scheduler.endpoints.console import console_types, fleet_maps
from scheduler.endpoints.explain import explain_gangs
from tests.core.placement import fleets
from tests.endpoints.console import large_fleets


class Looking:
    """Somebody who asks again and again, without a rest."""

    def __init__(self, core: decision_machine.Machine | None = None, leads: bool = True) -> None:
        self.core = core or large_fleets.machine("fleet_16")
        self.explainer: explain_gangs.Explain = large_fleets.explainer(self.core, leads)
        self.now, self.since = 0.0, ""
        self.map = fleet_maps.FleetMap(lambda: self.now)

    def ask(self) -> console_types.Map:
        self.now += 1
        answer = self.map.answer(self.explainer, self.since)
        self.since = answer.version
        return answer


def test_only_what_has_changed_is_sent_again() -> None:
    looking = Looking()
    whole = looking.ask()
    assert whole.whole and len(whole.names) == len(whole.nodes) == len(whole.kinds) == 16
    assert sum(domain.nodes for domain in whole.domains) == 16 and not whole.gangs
    large_fleets.start(looking.core, "ml/train", 2)
    news = looking.ask()
    [gang] = news.gangs
    assert (gang.gang, news.whole, news.names) == ("ml/train", False, [])
    assert [node.owners for node in news.nodes] == [[gang.number] * 8] * 2
    assert looking.ask().nodes == []
    looking.core.handle(events.GangFinished("ml/train"), 99.0)
    assert [node.owners for node in looking.ask().nodes] == [[0] * 8] * 2


def test_devices_of_several_and_of_strangers_are_told_apart() -> None:
    looking = Looking()
    node = looking.core.scoring.topology.nodes[0].name
    half = devices.WHOLE_GPU_MILLI // 2
    for holder, mask in (("pod/a", 0b1), ("pod/b", 0b10)):
        looking.core.handle(events.Occupied(holder, node, snapshots.Grant(0, mask, half)), looking.core.now)
    rows = {row.node: row for row in looking.ask().nodes}
    assert rows[0].owners[:3] == [fleet_maps.OTHERS, fleet_maps.OTHERS, fleet_maps.FREE]
    owners = fleet_maps.owners([(0, 0b11, 5), (0, 0b10, 7), (1, 0b1, 7)], 2, 2)
    assert owners.tolist() == [[5, fleet_maps.SHARED], [7, fleet_maps.FREE]]


async def test_gangs_of_other_namespaces_have_no_name_and_no_number() -> None:
    async def ask(namespaces: Iterable[str]) -> frozenset[str]:
        return frozenset({"ml"} & set(namespaces))

    looking = Looking()
    large_fleets.start(looking.core, "ml/train", 1)
    large_fleets.start(looking.core, "web/serve", 1)
    all_of_them = looking.ask()
    assert len(all_of_them.gangs) == 2
    readable = readable_namespaces.ReadableNamespaces(ask)
    looking.explainer = replace(looking.explainer, readable=readable)
    await readable.learn(("ml", "web"))
    answer = looking.ask()
    [gang] = answer.gangs
    assert answer.whole and gang.gang == "ml/train"
    assert {owner for node in answer.nodes for owner in node.owners} == {0, gang.number, fleet_maps.HIDDEN}
    assert {owner for node in all_of_them.nodes for owner in node.owners} > {0, gang.number}
    assert looking.ask().nodes == []


def test_nodes_without_gpus_are_left_out() -> None:
    paths = {"cpu-0": ("b", "r"), "gpu-0": ("b", "r"), "gpu-1": ("b", "s")}
    built = {name: fleets.machine(name, 4 if name.startswith("gpu") else 0) for name in paths}
    looking = Looking(decision_machine.Machine(fleets.compiled(fleets.fleet(paths, built))))
    large_fleets.start(looking.core, "ml/train", 1, gpus=4)
    answer = looking.ask()
    assert answer.names == ["gpu-0", "gpu-1"] and [domain.nodes for domain in answer.domains] == [1, 1]
    assert sorted(sum(node.owners) for node in answer.nodes) == [0, 4 * answer.gangs[0].number]


def test_another_replica_sends_the_whole_map_only_if_it_leads() -> None:
    leader, other = Looking(), Looking(leads=False)
    assert other.ask().whole
    other.since = since = leader.ask().version
    answer = other.ask()
    assert (answer.whole, answer.nodes, answer.version) == (False, [], since)
    leader.since = "0000-1"
    assert leader.ask().whole
