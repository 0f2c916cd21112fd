"""Placements depend on the GPUs that pods get, and not on their division into roles or on the names of nodes."""

from collections.abc import Sequence
from dataclasses import replace

import pytest
from hypothesis import given, strategies

from scheduler.core.model import gangs
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.requests import PodRequest
from scheduler.core.placement import engine, explanations, placements, scoring_policies, scorings
from scheduler.core.placement.packing import default_rule
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import snapshots
from scheduler.inputs import policies
from tests.core.placement import fleets

H100, A100, L40S, TRAY = "hgx-h100", "dgx-a100", "l40s-8", "gb200-nvl72"
NODE = PodRequest(gpus=8)
HOPPER = replace(NODE, gpu_models=("H100-SXM5-80GB",))


class Cluster:
    """Racks of one machine model each, under the default policy. `names` numbers the nodes."""

    def __init__(self, *racks: tuple[str, int], names: Sequence[int] = range(100), **speeds: float) -> None:
        places = [(rack, kind) for rack, (kind, size) in enumerate(racks) for _ in range(size)]
        named = {f"ip-{number:02}": place for number, place in sorted(zip(names, places, strict=False))}
        built = {name: catalog.build_node_of_model(kind, name) for name, (_, kind) in named.items()}
        for name, (rack, kind) in named.items():
            gpus = (replace(gpu, fabric_id=f"r{rack}.0" * (kind == TRAY)) for gpu in built[name].gpus)
            built[name] = replace(built[name], gpus=tuple(gpus))
        fleet = fleets.fleet({name: (f"r{rack}",) for name, (rack, _) in named.items()}, built, ("rack",))
        policy = scoring_policies.with_run_time_settings(
            policies.load("muster"), scoring_policies.RunTime(gpuSpeeds=speeds)
        )
        self.rack = [named[node.name][0] for node in fleet.nodes]
        self.snapshot, self.score = snapshots.empty(fleet), scorings.compile_scoring(policy, fleet)

    def occupy(self, rack: int, nodes: int) -> None:
        for row in [row for row, own in enumerate(self.rack) if own == rack][:nodes]:
            self.snapshot.take(snapshots.Grant(row, 255, 1000))

    def place(self, *roles: tuple[int, PodRequest]) -> placements.Placement:
        gang = gangs.Gang("g", tuple(gangs.Role(f"role-{n}", *role) for n, role in enumerate(roles)))
        placed = engine.place(self.snapshot, gang, self.score)
        assert isinstance(placed, placements.Placement)
        fleets.take_all(self.snapshot, placed.grants)
        wanted = [(pod.gpus, pod.cpu_milli, pod.memory_mib) for count, pod in roles for _ in range(count)]
        assert [(len(grant.gpus), grant.cpu_milli, grant.memory_mib) for grant in placed.grants] == wanted
        return placed

    def racks(self, *roles: tuple[int, PodRequest]) -> set[int]:
        return {self.rack[grant.node] for grant in self.place(*roles).grants}


@pytest.mark.parametrize("master_cpus", [1, 4, 30])
@pytest.mark.parametrize(
    ("racks", "gpus", "pods"),
    [([(H100, 8), (L40S, 4)], 8, 4), ([(TRAY, 8), (TRAY, 8), (TRAY, 1)], 4, 16), ([(H100, 4), (L40S, 2)], 1, 16)],
)
def test_a_master_and_a_launcher_change_no_gpu(racks, gpus: int, pods: int, master_cpus: int) -> None:
    cluster, worker = Cluster(*racks), PodRequest(4000, 1024, gpus)
    roles = (1, PodRequest(1000 * master_cpus, 2048, gpus)), (pods - 1, worker)
    job = cluster.place((pods, worker))
    for split in (cluster.place(*roles), cluster.place((1, PodRequest(1000)), *roles)):
        assert [(g.node, g.mask) for g in split.grants if g.mask] == [(g.node, g.mask) for g in job.grants]
        assert (split.bandwidth_mb_s, split.domain, split.terms) == (job.bandwidth_mb_s, job.domain, job.terms)


def test_a_large_master_gets_the_one_node_that_has_its_cpus() -> None:
    cluster = Cluster((H100, 3))
    for row in (0, 2):
        cluster.snapshot.take(snapshots.Grant(row, cpu_milli=int(cluster.snapshot.cpu_free[row]) - 1000))
    placed = cluster.place((1, replace(NODE, cpu_milli=9000)), (2, NODE))
    assert [grant.node for grant in placed.grants] == [1, 0, 2]


@pytest.mark.parametrize("own", [gangs.TopologyConstraint(required="rack"), gangs.TopologyConstraint(preferred="rack")])
def test_equal_roles_keep_a_rack_each_if_none_holds_both(own: gangs.TopologyConstraint) -> None:
    cluster = Cluster((H100, 6), (H100, 5))
    gang = gangs.Gang("g", tuple(gangs.Role(name, 4, NODE, own) for name in "ab"))
    racks = [cluster.rack[grant.node] for grant in engine.place(cluster.snapshot, gang, cluster.score).grants]
    assert len(set(racks[:4])) == len(set(racks[4:])) == 1


def test_unequal_roles_are_priced_together() -> None:
    cluster, roles = Cluster((L40S, 4), (L40S, 4), (H100, 8)), ((3, NODE), (1, PodRequest(gpus=4)))
    assert cluster.racks(*roles) == {2}
    assert [each.domain for each in cluster.place(*roles).runners_up] == ["r0", "r1"]


@given(fleets.snapshots(), strategies.lists(fleets.COUNT, min_size=2, max_size=3), fleets.gangs())
def test_splitting_equal_pods_into_roles_changes_no_placement(snapshot, counts: list[int], drawn: gangs.Gang) -> None:
    score, pod = fleets.compiled(snapshot.topology), drawn.roles[0].request
    ways = (tuple(gangs.Role(f"r{n}", count, pod) for n, count in enumerate(way)) for way in ([sum(counts)], counts))
    one, split = (engine.place(snapshot, replace(drawn, roles=roles), score) for roles in ways)
    if isinstance(one, placements.Placement):
        assert split == replace(one, gang=split.gang)
    else:
        assert not isinstance(split, placements.Placement)


JOBS = strategies.tuples(fleets.COUNT, strategies.sampled_from((1, 4, 8)))


@given(strategies.permutations(range(12)), strategies.integers(0, 2), strategies.lists(JOBS, max_size=5))
def test_renaming_nodes_changes_neither_bandwidths_nor_what_racks_have_left(names, broken: int, jobs) -> None:
    def play(cluster: Cluster) -> list[object]:
        cluster.occupy(broken, 1)
        seen: list[object] = []
        for pods, gpus in jobs:
            placed = cluster.place((pods, PodRequest(gpus=gpus)))
            after = cluster.snapshot = fleets.take_all(cluster.snapshot, placed.grants)
            racks = after.topology.tree.domains_at_level(1)
            seen.append((placed.bandwidth_mb_s, placed.level, int((after.free_in[racks] == 32).sum())))
        return seen

    assert play(Cluster(*[(H100, 4)] * 3, names=names)) == play(Cluster(*[(H100, 4)] * 3))


@pytest.mark.parametrize("broken", [0, 1])
def test_a_pod_goes_to_the_rack_in_use(broken: int) -> None:
    cluster = Cluster((H100, 2), (H100, 6), names=(0, 2, 1, 3, 4, 5, 6, 7))
    cluster.occupy(broken, 1)
    assert cluster.racks((1, NODE)) == cluster.racks((1, PodRequest(gpus=1))) == {broken}


@pytest.mark.parametrize("role", [(1, PodRequest(gpus=1)), (1, NODE), (2, NODE)])
def test_fast_gpus_are_spared_only_at_high_use_and_for_pods_that_come(role) -> None:
    def racks(hoppers: int, used: int, **speeds: float) -> set[int]:
        cluster = Cluster((A100, 8), (H100, 8), names=range(16), **speeds)
        cluster.score = cluster.score.with_learned_pod_mix(
            targets.build_workload_from_requests([(HOPPER, hoppers), (PodRequest(gpus=1), 8 * (1000 - hoppers))])
        )
        for rack in (0, 1):
            cluster.occupy(rack, used)
        return cluster.racks(role)

    assert racks(700, used=0) == racks(400, used=3) == racks(1, used=6) == {1}
    assert racks(400, used=6) == racks(400, used=0, A100=1, H100=1) == racks(1, used=0, A100=2, H100=1) == {0}


def test_a_gang_for_one_node_finds_the_fast_one_behind_many_slow_ones() -> None:
    assert Cluster((A100, default_rule.MAX_NODES_TO_PRICE), (H100, 1)).racks((2, PodRequest(gpus=4))) == {1}


def test_the_explanation_of_a_pod_names_the_speed() -> None:
    cluster = Cluster((A100, 1), (H100, 1))
    fast, slow = explanations.explain_placement(cluster.snapshot, fleets.workers(1, gpus=1), cluster.score).compared
    assert dict(slow.terms).keys() - dict(fast.terms).keys() == {"speed"}
