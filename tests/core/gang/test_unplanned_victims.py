"""S18: where a gang is placed over unplanned pods, kube-scheduler takes only pods that may go, and the whole gang fits."""

import random
from dataclasses import replace
from typing import NamedTuple

import pytest

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.model import gangs
from scheduler.core.placement import scorings
from tests.core.placement import fleets
from tests.support import installed, small_core
from tests.support.small_core import gang, nodes_of

NODES, GPUS = ("n0", "n1", "n2"), 8
MODEL = replace(fleets.SMALL, name="nvidia.com/gpu:SMALL")


class Pod(NamedTuple):
    name: str
    node: str
    gpus: int
    priority: int
    has_budget: bool = False
    stays: bool = False


def cluster(*pods: Pod, preempt: bool = True, **more) -> decision_machine.Machine:
    built = fleets.fleet(dict.fromkeys(NODES, ("b", "r")), {n: fleets.machine(n, GPUS, 64, 0, MODEL) for n in NODES})
    scoring = scorings.compile_scoring(small_core.compiled().policy, built)
    machine = decision_machine.Machine(scoring, installed.queue(preempt=preempt, **more))
    for pod in pods:
        machine.handle(occupied(pod), 0)
    return machine


def occupied(pod: Pod) -> events.Occupied:
    use = small_core.gpus((1 << pod.gpus) - 1)
    return events.Occupied(pod.name, pod.node, use, plugin_priority=pod.priority, has_budget=pod.has_budget)


def submit(machine: decision_machine.Machine, name: str, *size: int, **more) -> list[str]:
    machine.handle(events.GangSubmitted(gang(name, *size, **more)), machine.now + 1)
    machine.handle(events.Bound(name), machine.now)
    return sorted(nodes_of(machine.placed_gangs[name].placement, machine)) if name in machine.placed_gangs else []


def kube_victims(pods: list[Pod], new: Pod) -> list[Pod]:
    """Model `SelectVictimsOnNode`. Each tie goes against the pod that has to stay."""
    there = [pod for pod in pods if pod.node == new.node]
    free, victims = GPUS - new.gpus - sum(pod.gpus for pod in there if pod.priority >= new.priority), []
    assert free >= 0, (new, there)
    lower = (pod for pod in there if pod.priority < new.priority)
    for pod in sorted(lower, key=lambda pod: (not pod.has_budget, -pod.priority, pod.stays)):
        if pod.gpus <= free:
            free -= pod.gpus
        else:
            victims.append(pod)
    return victims


def play(seed: int) -> int:
    """Check a random history, and return the number of kube-scheduler's victims."""
    dice, machine, pods, lost = random.Random(seed), cluster(), list[Pod](), 0
    for step in range(24):
        name, node, gpus = f"p{step}", dice.choice(NODES), dice.choice([1, 2, 2, 4, 4, 8])
        priority, kind = dice.randint(-1, 1 + step // 6), dice.random()
        if kind < (0.8 if step < 8 else 0.3) and gpus + sum(pod.gpus for pod in pods if pod.node == node) <= GPUS:
            pods.append(Pod(name, node, gpus, priority, dice.random() < 0.3))
            due = [occupied(pods[-1])]
        elif kind > 0.93:
            due = [dice.choice([events.NodeCordoned, events.NodeUncordoned])(node)]
        else:
            more = {key: dice.random() < 0.7 for key in ("preemptible", "preempts", "serves")}
            more["pod_priority"] = dice.choice([None, None, None, 0])
            due = [events.GangSubmitted(gang(name, dice.randint(1, 2), gpus, priority=priority, **more))]
        while due:
            for effect in machine.handle(due.pop(0), step):
                if isinstance(effect, effects.Evict):
                    assert effect.by.gang in machine.placed_gangs, seed
                    pods = [pod for pod in pods if pod.name != effect.gang.name]
                elif isinstance(effect, effects.Start):
                    own = effect.gang
                    for node in nodes_of(effect.placement, machine):
                        new = Pod(own.name, node, own.gpus // own.size, own.kube_scheduler_priority, stays=True)
                        victims = kube_victims(pods, new)
                        assert not any(pod.stays or not own.preempts for pod in victims), (seed, new, victims)
                        pods, lost = [*(pod for pod in pods if pod not in victims), new], lost + len(victims)
                        due = [*(events.Ending(pod.name) for pod in victims), *due]
                        due += (events.Vacated(pod.name) for pod in victims)
                    due.append(events.Bound(own.name))
            machine.check_invariants()
    return lost


@pytest.mark.parametrize("seeds", [4, pytest.param(100, marks=pytest.mark.slow)])
def test_kube_scheduler_finds_enough_victims_and_none_that_is_planned(seeds):
    assert sum(map(play, range(seeds))) >= seeds


def full(*priorities: int) -> list[Pod]:
    return [Pod(node, node, GPUS, priority) for node, priority in zip(NODES, priorities, strict=False)]


def singles(node: str, count: int = GPUS) -> list[Pod]:
    return [Pod(f"{node}-{number}", node, 1, 0) for number in range(count)]


@pytest.mark.parametrize(
    ("pods", "size", "more", "nodes"),
    [
        (full(0, -1), (2, 8), {}, ["n1", "n2"]),
        (full(0, 0, 9), (3, 8), {}, []),
        (full(0, 0, 9), (3, 8), {"min_member": 1}, ["n0", "n1"]),
        (full(0, 0, 0), (1, 8), {"binds_directly": True}, []),
        ([*singles("n0"), *full(0, 0, 9)[1:]], (1, 8), {}, ["n1"]),
        ([*full(0), *singles("n1"), *singles("n2", 5)], (1, 4), {}, ["n2"]),
    ],
)
def test_free_gpus_come_first_then_the_lowest_priority_then_the_fewest_pods(pods, size, more, nodes):
    assert submit(cluster(*pods), "urgent", *size, priority=9, **more) == nodes
    assert not submit(cluster(*pods, preempt=False), "urgent", *size, priority=9, **more)


@pytest.mark.parametrize(("priority", "node"), [(-1, "n0"), (0, "n2"), (1, "n2")])
def test_the_lower_of_a_gang_and_an_unplanned_pod_is_preempted(priority, node):
    machine = cluster(*full(priority, 9))
    submit(machine, "low", 1, 8)
    assert submit(machine, "urgent", 1, 8, priority=9) == [node]


@pytest.mark.parametrize("preemptible", [True, False])
def test_a_gang_and_unplanned_pods_of_one_node_go_together_or_not_at_all(preemptible):
    machine = cluster(*full(9, 9), *singles("n2", 6))
    submit(machine, "low", 1, 2, preemptible=preemptible)
    assert submit(machine, "urgent", 1, 4, priority=9) == ["n2"] * preemptible
    assert ("low" in machine.placed_gangs) != preemptible


def test_an_elastic_neighbour_loses_only_its_pod_on_that_node():
    machine = cluster(*singles("n0", 6), *singles("n1", 6), *singles("n2", 6), shrink=True)
    submit(machine, "low", 3, 2, min_member=1)
    [node] = submit(machine, "urgent", 1, 4, priority=9)
    assert set(nodes_of(machine.placed_gangs["low"].placement, machine)) == {*NODES} - {node}


@pytest.mark.parametrize("mode", ["quick", "skip"])
def test_a_starving_gang_reserves_the_nodes_of_pods_that_it_can_preempt(mode):
    machine = cluster(*full(-1, -1), mode=mode, patience_s=60)
    submit(machine, "first", 1, 8)
    submit(machine, "large", 3, 8)
    machine.handle(events.QueueAged(), 50_000)
    assert not submit(machine, "later", 1, 8)
    machine.handle(events.GangCancelled("first"), machine.now)
    assert "large" in machine.placed_gangs


def test_a_gang_waits_for_terminating_pods_rather_than_preempt_others():
    machine = cluster(*full(0, 0, 9))
    machine.handle(events.Ending("n2"), 0)
    assert not submit(machine, "urgent", 1, 8, priority=9)


@pytest.mark.parametrize("checks", [1, 2, 3])
def test_the_nodes_that_a_later_stage_will_preempt_on_are_reserved(checks):
    machine, [role] = cluster(*full(*[-1] * checks)), gang("later", 2, GPUS).roles
    staged = gangs.with_later_stage_roles(gang("first", 1, GPUS, priority=5), [replace(role, name="later")])
    machine.handle(events.GangSubmitted(staged), 1)
    assert "first" in machine.placed_gangs
    assert submit(machine, "rival", 1, GPUS, priority=5) == []
    machine.check_invariants()
