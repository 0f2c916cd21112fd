"""Gangs wait for one rack or one GPU model if that pays, and only while they have a prospect."""

import random
from dataclasses import replace

import pytest

from scheduler.controller.messages import gang_messages, refusal_messages
from scheduler.core.gang import effects, events
from scheduler.core.model import fabrics, gangs, node_constraints, reasons, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scoring_policies, scorings, slowdowns
from scheduler.core.snapshot import snapshots, topologies
from scheduler.inputs import policies
from simulator.fleet import build
from tests.core.gang.tenants import teams
from tests.support import installed

DAY = 86_400.0
LEAVES, TRAYS, MODELS = ("hgx-h100",) * 2, ("gb200-nvl72",) * 2, ("hgx-b200", "hgx-h100")
QUEUE = installed.queue()


def cluster(kinds, queue=QUEUE, **stated):
    """Return a machine with the racks a and b, of four nodes each."""
    nodes = {
        f"{rack}{n}": catalog.build_node_of_model(kind, f"{rack}{n}")
        for rack, kind in zip("ab", kinds, strict=True)
        for n in range(4)
    }
    if kinds == TRAYS:
        nodes = {name: build.in_nvlink_domain(node, name[0]) for name, node in nodes.items()}
    fleet = topologies.compile_topology(
        fabrics.build_from_domain_paths(nodes, {name: (name[0],) for name in nodes}, ("rack",))
    )
    policy = scoring_policies.with_run_time_settings(policies.load("muster"), scoring_policies.RunTime(**stated))
    return installed.HealthyMachine(scorings.compile_scoring(policy, fleet), queue)


def submit(machine, name, *counts, expected_s=DAY, waited_s=0.0, **fields):
    pod = requests.PodRequest(gpus=machine.scoring.topology.width)
    roles = tuple(gangs.Role(f"role-{n}", count, pod) for n, count in enumerate(counts))
    gang = gangs.Gang(name, roles, expected_s=expected_s, **fields)
    return machine.handle(events.GangSubmitted(gang, waited_s), max(0.0, machine.now))


def crowded(machine, expected_s=600.0, **fields):
    """Leave one node free in each rack."""
    for rack in "ab":
        submit(machine, rack, 3, within=rack, expected_s=expected_s, **fields)
    return machine


def racks(machine, name="train"):
    nodes = (
        machine.capacity.node_names_of(machine.placed_gangs[name].placement.grants)
        if name in machine.placed_gangs
        else ()
    )
    return "".join(sorted({node[0] for node in nodes}))


@pytest.mark.parametrize("counts", [(2,), (1, 1)])
@pytest.mark.parametrize(
    ("kinds", "percent", "words"),
    [
        (LEAVES, {"rack": 10}, "10 % longer, so it will wait up to 34 h"),
        (LEAVES, {"example.com/rack": 10}, "10 % longer"),
        (TRAYS, {}, "30 % longer"),
        (TRAYS, {"nvidia.com/gpu.clique": 50}, "50 % longer"),
        (MODELS, {}, "only on a mix of GPU models"),
    ],
)
def test_a_day_long_gang_waits_ten_minutes(kinds, percent, words, counts):
    machine = crowded(cluster(kinds, crossingPercent=percent))
    [wait] = submit(machine, "train", *counts)
    assert words in refusal_messages.text(wait.rejection)
    machine.handle(events.GangFinished("b"), 600)
    assert racks(machine) == "b"


@pytest.mark.parametrize(
    ("kinds", "percent", "own", "others"),
    [
        (LEAVES, {}, {}, {}),
        (TRAYS, {"rack": 0}, {}, {}),
        (TRAYS, {}, {"communicates": False}, {}),
        (TRAYS, {}, {"expected_s": 20.0, "waited_s": 480.0}, {}),
        (TRAYS, {}, {"waited_s": 5 * DAY}, {}),
        (TRAYS, {}, {}, {"serves": True}),
        (TRAYS, {}, {"serves": True}, {}),
        (MODELS, {}, {"communicates": False}, {}),
        (MODELS, {}, {"mixes_models": True}, {}),
        (MODELS, {}, {"serves": True}, {}),
        (MODELS, {}, {"keeps_order": True}, {}),
        (MODELS, {}, {"admitted_by": gangs.QueueAdmission("q")}, {}),
        (TRAYS, {}, {"keeps_order": True}, {}),
        (TRAYS, {}, {"admitted_by": gangs.QueueAdmission("q", is_timed=True)}, {}),
        (MODELS, {}, {}, {"serves": True}),
    ],
)
def test_it_starts_at_once_if_waiting_does_not_pay(kinds, percent, own, others):
    machine = crowded(cluster(kinds, crossingPercent=percent), **others)
    submit(machine, "train", 2, **own)
    assert racks(machine) == "ab"


def test_a_false_declaration_costs_a_gang_at_most_twice_the_split():
    machine = crowded(cluster(LEAVES, crossingPercent={"rack": 10}))
    submit(machine, "train", 2)
    while not racks(machine):
        machine.handle(events.Tick(), machine.next_timer_at())
    assert 0 < round(machine.now) <= 0.2 * DAY
    assert "10 % longer" in gang_messages.placed(machine.placed_gangs["train"].placement)


@pytest.mark.parametrize("waited_s", [0.0, 0.06 * DAY])
def test_a_gang_holds_kueues_quota_idle_for_no_longer_than_the_split_would_cost(waited_s):
    machine = crowded(cluster(LEAVES, crossingPercent={"rack": 10}))
    submit(machine, "train", 2, waited_s=waited_s, admitted_by=gangs.QueueAdmission("q"))
    while not racks(machine):
        machine.handle(events.Tick(), machine.next_timer_at())
    assert 0 < round(machine.now) <= 0.1 * DAY - waited_s


def test_behind_kueue_the_wait_for_capacity_does_not_count_against_that_for_a_rack():
    machine = crowded(cluster(LEAVES, crossingPercent={"rack": 10}), expected_s=0.25 * DAY)
    submit(machine, "rest", 2, communicates=False)
    submit(machine, "train", 2, admitted_by=gangs.QueueAdmission("q"))
    machine.handle(events.GangFinished("rest"), 0.2 * DAY)
    assert not racks(machine)
    machine.handle(events.GangFinished("b"), 0.25 * DAY)
    assert racks(machine) == "b"


@pytest.mark.parametrize(("speeds", "rack"), [({}, "b"), ({"B200": 2, "H100": 1}, "")])
def test_only_stated_speeds_make_a_gang_wait(speeds, rack):
    machine = cluster(MODELS, gpuSpeeds=speeds)
    submit(machine, "brief", 4, within="a", expected_s=600.0)
    submit(machine, "train", 2)
    assert racks(machine) == rack


def test_a_gang_waits_for_the_model_of_a_hidden_gang_whose_pod_is_terminating():
    """Each model has one free node. Only the hidden gang will free a second one, and its pod must be freed only once."""
    machine = cluster(MODELS)
    hidden = gangs.Gang("hidden", (gangs.Role("worker", 1, requests.PodRequest(gpus=8)),), expected_s=600.0)
    machine.handle(events.Occupied("pod/old", "b0", snapshots.Grant(4, 0b1111_1111, 1000)), 0)
    machine.handle(events.GangHidden(hidden, held_as=("pod/old",)), 0)
    submit(machine, "a", 3, within="a", serves=True)
    submit(machine, "b", 2, within="b", serves=True)
    machine.handle(events.Ending("pod/old"), 0)
    submit(machine, "train", 2)
    assert racks(machine) == ""


def test_a_preemptor_takes_one_model_and_no_other_victim():
    machine = cluster(MODELS, replace(QUEUE, preempt=True))
    submit(machine, "fixed", 3, within="a", preemptible=False)
    submit(machine, "cheap", 1, within="a", priority=-1)
    for n in range(3):
        submit(machine, f"b{n}", 1, within="b")
    evicted = [each.gang.name for each in submit(machine, "train", 2, priority=1) if isinstance(each, effects.Evict)]
    assert racks(machine) == "b" and [name[0] for name in evicted] == ["b"]


def test_a_starving_gang_reserves_the_model_that_is_free_first():
    machine = cluster(MODELS, replace(QUEUE, preempt=False))
    submit(machine, "a", 3, within="a")
    submit(machine, "b", 3, within="b", expected_s=3600.0)
    submit(machine, "train", 2, waited_s=5 * 3600.0, expected_s=0.0, priority=1)
    submit(machine, "lower", 4)
    machine.handle(events.Tick(), machine.next_timer_at())
    [reserved] = machine.reservations.of_starving_gangs
    assert {node[0] for node in reserved.nodes} == {"b"}


@pytest.mark.parametrize(("speeds", "is_moved"), [({"B200": 1, "H100": 1}, True), ({}, False)])
def test_no_job_is_moved_to_slower_gpus(speeds, is_moved):
    machine, one = cluster(MODELS, gpuSpeeds=speeds), requests.PodRequest(gpus=1)
    submit(machine, "a", 3, within="a")
    submit(machine, "brief", 4, within="b")
    machine.handle(events.GangSubmitted(gangs.build_single_pod_gang("small", one, resumable=True)), 0)
    machine.handle(events.GangFinished("brief"), 600)
    submit(machine, "train", 1, within="a")
    assert (racks(machine), racks(machine, "small")) == (("a", "b") if is_moved else ("", "a"))


def shared(**config):
    """Return a cluster of two models, in which the tenants ours and theirs each own four nodes."""
    tenants = tuple(teams.tenant(name, teams.quota(32)) for name in ("ours", "theirs"))
    return cluster(MODELS, replace(QUEUE, tenants=tenants, **config))


@pytest.mark.parametrize("mode", ["quick", "skip"])
@pytest.mark.parametrize("lent", [False, True])
@pytest.mark.parametrize(("declared_s", "waits"), [(30 * DAY, False), (600.0, True), (0.0, True)])
def test_jobs_on_every_model_do_not_keep_a_gang_from_its_quota(declared_s, waits, lent, mode):
    machine = shared(preempt=True, mode=mode)
    for rack in "ab":
        submit(machine, rack, 2, within=rack, tenant="theirs", expected_s=declared_s)
    if lent:
        submit(machine, "borrower", 3, tenant="theirs", communicates=False, priority=-1, expected_s=declared_s)
    submit(machine, "train", 4, tenant="ours", expected_s=1000.0)
    assert racks(machine) == ("" if waits else "ab")
    while machine.next_timer_at() <= 4000:
        machine.handle(events.Tick(), machine.next_timer_at())
    assert racks(machine) == "ab" and {each.gang.name for each in machine.placed_gangs} == {"a", "b", "train"}


def test_a_mix_is_withheld_for_an_owner_that_will_take_it():
    machine = shared()
    for rack in "ab":
        submit(machine, rack, 2, within=rack, tenant="theirs", expected_s=30 * DAY)
    submit(machine, "brief", 1, tenant="theirs", expected_s=600.0)
    submit(machine, "train", 4, tenant="ours", expected_s=3600.0)
    submit(machine, "borrower", 1, tenant="theirs")
    machine.handle(events.GangFinished("brief"), 600)
    assert racks(machine) == "ab"


def test_an_owner_reclaims_one_model_from_a_long_borrower():
    machine = shared(preempt=True)
    for rack in "ab":
        submit(machine, rack, 3, within=rack, tenant="theirs", expected_s=30 * DAY)
    submit(machine, "train", 2, tenant="ours")
    assert racks(machine) == "b"


@pytest.mark.parametrize("pods", [2, 3])
def test_an_offer_names_victims_whose_end_starts_the_gang(pods):
    machine = cluster(MODELS, replace(QUEUE, preempt=False, offers=("preempt",)))
    submit(machine, "fixed", 2, within="a", preemptible=False)
    submit(machine, "cheap", 1, within="a", priority=-1)
    submit(machine, "b", 3, within="b")
    submit(machine, "train", pods, priority=1)
    for each in machine.propose_evictions_to_start_gang("train", 0).evicted_gangs:
        machine.handle(events.GangCancelled(each.gang.name), 1)
    assert len(racks(machine)) == 1


def test_a_resumable_gang_does_not_backfill_on_a_mix():
    machine = crowded(cluster(MODELS))
    submit(machine, "starving", 4, waited_s=15 * DAY)
    machine.handle(events.QueueAged(), 1)
    assert machine.reservations.of_starving_gangs
    submit(machine, "train", 2, resumable=True)
    assert not racks(machine)
    submit(machine, "willing", 2, resumable=True, mixes_models=True)
    assert racks(machine, "willing") == "ab"


def test_replicas_move_for_one_model():
    machine = shared(preempt=True, move_after_s=0.0)
    submit(machine, "a", 3, within="a", tenant="theirs", expected_s=600.0)
    submit(machine, "b", 1, within="b", tenant="ours", expected_s=600.0)
    for name, gpus in zip("xyz", (1, 1, 2), strict=True):
        service, role = (
            gangs.ServiceName("ml", "Deployment", name),
            gangs.Role("pod", 1, requests.PodRequest(gpus=gpus)),
        )
        gang = gangs.Gang(name, (role,), "theirs", within="b", serves=True, replica=gangs.Replica("", service=service))
        machine.handle(events.GangSubmitted(gang), 0)
        machine.handle(events.ServiceChecked(service, ((name, node_constraints.NodeConstraints()),)), 0)
        machine.handle(
            events.NodeCordoned(*machine.capacity.node_names_of(machine.placed_gangs[name].placement.grants)), 0
        )
    for node in machine.scoring.topology.row:
        machine.handle(events.NodeUncordoned(node), 1)
    submit(machine, "train", 2, tenant="ours")
    assert racks(machine) == "b"


def test_a_gang_waits_though_its_launcher_avoids_the_workers():
    machine = crowded(cluster(TRAYS))
    apart = gangs.Tie("apart", "launcher", "kubernetes.io/hostname", ("role-0",))
    submit(
        machine, "train", 2, companions=gangs.Companions((gangs.Role("launcher", 1, requests.PodRequest()),), (apart,))
    )
    assert machine.wait_reason("train").reason is reasons.Reason.SLOW
    machine.handle(events.GangFinished("b"), 600)
    assert racks(machine) == "b"


def test_a_wait_for_a_rack_does_not_delay_another_tenants_fair_share():
    tenants = tuple(map(teams.tenant, ("rich", "poor", "patient")))
    machine = crowded(
        cluster(TRAYS, replace(QUEUE, tenants=tenants, preempt=True, fair_share_after_s=600.0)), 14_400.0, tenant="rich"
    )
    submit(machine, "train", 2, tenant="patient", preempts=False)
    submit(machine, "claimant", 2, tenant="poor", within="a")
    assert machine.wait_reason("train").reason is reasons.Reason.SLOW and not racks(machine, "claimant")
    while machine.next_timer_at() <= 7200:
        machine.handle(events.Tick(), machine.next_timer_at())
    assert racks(machine, "claimant") == "a"


@pytest.mark.parametrize(("expected_s", "most_s"), [(600.0, 2400), (0.0, 16 * 3600)])
def test_jobs_that_never_end_keep_a_gang_from_a_mix_only_for_a_while(expected_s, most_s):
    machine = crowded(cluster(MODELS))
    submit(machine, "train", 2, expected_s=expected_s)
    while not racks(machine):
        machine.handle(events.Tick(), machine.next_timer_at())
    assert 0 < machine.now <= most_s


def test_a_new_pod_gets_the_model_of_its_gang():
    machine = cluster(MODELS)
    submit(machine, "brief", 4, within="a")
    submit(machine, "train", 2)
    machine.handle(events.GangFinished("brief"), 1)
    gang = machine.placed_gangs["train"].gang
    machine.handle(events.GangChanged(replace(gang, roles=(replace(gang.roles[0], count=3),)), (0, 1, -1)), 2)
    assert racks(machine) == "b" and len(machine.placed_gangs["train"].placement.grants) == 3


@pytest.mark.parametrize("seed", range(12))
def test_a_gang_mixes_models_exactly_if_it_has_no_prospect_on_one(seed):
    """The model counts nodes, among services, missing nodes and jobs with and without run times."""
    dice, machine, down = random.Random(seed), cluster(MODELS, replace(QUEUE, mode="skip")), set()

    def prospect():
        served = [grant for each in machine.placed_gangs if each.gang.serves for grant in each.placement.grants]
        lost = {*down, *machine.capacity.node_names_of(served)}
        return max(4 - sum(node[0] == rack for node in lost) for rack in "ab")

    for step in range(40):
        node, kind = dice.choice(list(machine.scoring.topology.row)), dice.random()
        if kind < 0.1:
            down ^= {node}
            done = machine.handle((events.NodeCordoned if node in down else events.NodeUncordoned)(node), 600 * step)
        elif kind < 0.55 and (running := list(machine.placed_gangs)):
            done = machine.handle(events.GangFinished(dice.choice(running).gang.name), 600 * step)
        else:
            size = dice.randint(1, 4)
            done = submit(machine, f"g{step}", size, serves=size == 1, expected_s=dice.choice([0.0, DAY / 4]))
        for start in (*done, *machine.handle(events.Tick(), 600 * (step + 1))):
            if isinstance(start, effects.Start) and racks(machine, start.gang.name) == "ab":
                assert start.gang.size > prospect()
        for name, entry in machine.queue.waiting.items():
            if 8 * entry.gang.size <= machine.snapshot.free_gpu_count:
                assert entry.gang.size <= prospect() and machine.wait_reason(name).reason is reasons.Reason.SLOW


@pytest.mark.parametrize("seed", range(20))
def test_a_gang_pays_for_the_costliest_domain_that_it_leaves(seed):
    dice = random.Random(seed)
    paths = {f"n{n}": (dice.choice(["b0", "b1", ""]), dice.choice(["r0", "r1", ""])) for n in range(8)}
    fabric = fabrics.build_from_domain_paths(
        {name: catalog.build_node_of_model("hgx-h100", name) for name in paths}, paths, ("block", "rack")
    )
    fleet, cost = topologies.compile_topology(fabric), {level: dice.randrange(500) for level in fabric.levels}
    names = dice.sample(sorted(paths), dice.randint(1, 3))
    above = [set(fabric.path_from_root(name)) for name in names]
    right = max((cost[fabric.level_of(each)] for each in set.union(*above) - set.intersection(*above)), default=0)
    grants = [snapshots.Grant(fleet.row[name], 1, snapshots.FULL) for name in names]
    assert slowdowns.crossing_slowdown_of_grants(fleet, tuple(cost.items()), grants) == right
