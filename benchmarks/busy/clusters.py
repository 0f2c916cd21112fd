"""A busy shared cluster with steady turnover, as a decision machine and a seeded stream of events.

Two teams in three have a backlog and borrow. The others use about half of their quota, and reclaim it when they submit.
A team submits a new gang some minutes after each of its gangs has ended, so the queue keeps its length.
"""

import heapq
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from scheduler.core.gang import decision_machine, effects, events, queue_config, tenant_specs
from scheduler.core.model import advance_reservations, fabrics, gangs, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import engine, placements, scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import topologies
from scheduler.inputs import policies

HOUR = 3600.0
START = 24 * HOUR
"""The machine's clock at the first event."""

AGING_S = 60.0
"""As in the control loop, the least time between two passes that only time has caused."""

SIZES = (
    {(1, 1, 0, ""): 40, (1, 2, 0, ""): 35, (1, 4, 0, ""): 25},
    {(1, 4, 0, ""): 40, (1, 8, 0, ""): 40, (4, 4, 2, ""): 20},
    {(1, 8, 0, ""): 40, (2, 8, 0, "rack"): 35, (4, 8, 0, "rack"): 20, (8, 8, 0, "block"): 5},
)
"""For each kind of team, the percentage of gangs by pods, GPUs of a pod, minimum of an elastic gang, and required level.

If every team had all sizes, the small gangs of the backlog would soon all run, and the queue would not stay mixed.
"""

PRIORITIES = {0: 85, 100: 12, 1000: 3}
DECLARED_S = (1 * HOUR, 4 * HOUR, 12 * HOUR)
"""Half of the gangs declare the first of these run times that is long enough."""


@dataclass(frozen=True, slots=True)
class Size:
    """The nodes of 8 GPUs, the departments with their number of teams each, and the waiting gangs."""

    nodes: int = 500
    departments: int = 5
    teams: int = 9
    waiting: int = 2000


def topology(size: Size) -> topologies.Topology:
    """Return nodes in racks of 10 and blocks of 100."""
    nodes = {f"node-{row:03}": catalog.build_node_of_model("hgx-h100", f"node-{row:03}") for row in range(size.nodes)}
    paths = {name: (f"block-{row // 100}", f"rack-{row // 10:02}") for row, name in enumerate(nodes)}
    return topologies.compile_topology(fabrics.build_from_domain_paths(nodes, paths, ("block", "rack")))


def tenants(size: Size) -> Iterator[tenant_specs.Tenant]:
    """Yield the tree. The teams' equal quotas add up to 90 % of the GPUs, and every fourth team has a borrowing limit."""
    nominal = _nominal(size)
    yield from (tenant_specs.Tenant(f"department-{each}") for each in range(size.departments))
    for each in range(size.departments * size.teams):
        limit = None if each % 4 else tenant_specs.Amount(nominal // 2)
        quota = tenant_specs.GpuQuota(nominal=tenant_specs.Amount(nominal), borrowing_limit=limit)
        yield tenant_specs.Tenant(f"team-{each}", f"department-{each // size.teams}", quotas=(quota,))


def _nominal(size: Size) -> int:
    return size.nodes * 8 * 9 // (10 * size.departments * size.teams)


def settings(size: Size) -> queue_config.QueueConfig:
    """Return the settings of an installation with Tenant objects and ``--preempt execute``."""
    return queue_config.QueueConfig(
        "quick", preempt=True, shrink=True, awaits_pods=True, reservation_s=120.0, tenants=tuple(tenants(size))
    )


class Cluster:
    """A full cluster with its queue. Call `step`, or hand `next_event` to the machine and its effects to `follow`."""

    def __init__(self, size: Size = Size(), seed: int = 0, config: queue_config.QueueConfig | None = None) -> None:
        expected = targets.build_workload_from_requests(
            (_pod(gpus), pods * share) for own in SIZES for (pods, gpus, _, _), share in own.items()
        )
        scoring = scorings.compile_scoring(policies.load("muster"), topology(size), expected)
        self.machine = decision_machine.Machine(scoring, config or settings(size))
        self.dice = random.Random(seed)
        self._run_s: dict[str, float] = {}
        self._ends: dict[str, float] = {}
        self._planned: list[tuple[float, int, events.Event]] = []
        self._gangs = self._events = 0
        self._aged_at = START
        teams = [f"team-{each}" for each in range(size.departments * size.teams)]
        busy = [team for each, team in enumerate(teams) if each % 3 != 2]
        self._book(size)
        self._fill(size, teams, busy)
        # A pass for each submission would take minutes. Gangs of higher priority leave no backlog, since they preempt.
        for waited_s in sorted((self.dice.uniform(0, 12 * HOUR) for _ in range(size.waiting)), reverse=True):
            self.machine.enqueue_or_reject(
                self.draw(self.dice.choice(busy), 0),
                self.machine.gang_history.assign_submission_number(0),
                START - waited_s,
            )
        self.follow(self.machine.handle(events.QueueAged(), START))
        self._plan_fault(START)

    def step(self) -> list[effects.Effect]:
        """Hand the next event to the machine, and return its effects."""
        decided = self.machine.handle(*self.next_event())
        self.follow(decided)
        return decided

    def next_event(self) -> tuple[events.Event, float]:
        """Take the next event, with its time."""
        machine = self.machine
        tick, ages = (
            machine.next_timer_at(),
            max(self._aged_at + AGING_S, machine.next_change_due_to_waiting_at(self._aged_at)),
        )
        while self._planned[0][0] <= min(tick, ages):
            now, _, event = heapq.heappop(self._planned)
            match event:
                case events.GangFinished(name) if self._ends.get(name) != now or name not in machine.placed_gangs:
                    continue
                case events.GangChanged(gang) if gang.name not in machine.queue.waiting:
                    continue
                case events.GangFinished(name):
                    del self._ends[name], self._run_s[name]
                    following = self.draw(machine.placed_gangs[name].gang.tenant)
                    self.plan(now + self.dice.expovariate(1 / 300), events.GangSubmitted(following))
                case events.NodeFailed():
                    self._plan_fault(now)
            return event, now
        if tick <= ages:
            return events.Tick(), max(tick, machine.now)
        self._aged_at = max(ages, machine.now)
        return events.QueueAged(), self._aged_at

    def follow(self, decided: Sequence[effects.Effect]) -> None:
        """Plan what follows from effects: a started gang is bound and ends, and an evicted one gets new pods."""
        now = self.machine.now
        for effect in decided:
            if isinstance(effect, effects.Start):
                self.plan(now + 1, events.Bound(effect.gang.name))
                self._plan_end(effect.gang.name, now)
            elif isinstance(effect, effects.Evict):
                self.plan(now + 30, events.GangChanged(effect.gang))

    def plan(self, time: float, event: events.Event) -> None:
        self._events += 1
        heapq.heappush(self._planned, (time, self._events, event))

    def draw(self, tenant: str, priority: int | None = None) -> gangs.Gang:
        """Draw a new gang, which runs for about three hours on average."""
        dice = self.dice
        self._gangs += 1
        name = f"{tenant}/job-{self._gangs}"
        sizes = _sizes(tenant)
        [(pods, gpus, minimum, level)] = dice.choices(list(sizes), list(sizes.values()))
        run_s = self._run_s[name] = min(DECLARED_S[-1], 2 * HOUR * dice.lognormvariate(0, 1))
        return gangs.Gang(
            name,
            (gangs.Role("worker", pods, _pod(gpus)),),
            tenant,
            dice.choices(list(PRIORITIES), list(PRIORITIES.values()))[0] if priority is None else priority,
            gangs.TopologyConstraint(level),
            minimum,
            expected_s=next(each for each in DECLARED_S if each >= run_s) if dice.random() < 0.5 else 0.0,
        )

    def _book(self, size: Size) -> None:
        """Book 2 % of the GPUs for a team now and as many for maintenance later; as many nodes were repaired lately."""
        nodes = max(1, size.nodes // 50)
        booked = (
            advance_reservations.AdvanceReservation("deadline", START, START + 48 * HOUR, "team-1", gpus=8 * nodes),
            advance_reservations.AdvanceReservation("firmware", START + 5 * HOUR, START + 7 * HOUR, gpus=8 * nodes),
        )
        self.machine.handle(events.CalendarChanged(booked), START)
        for node in self.dice.sample(sorted(self.machine.scoring.topology.row), nodes):
            self.machine.handle(events.LastRepairChanged(node, self.dice.uniform(0, START)), START)

    def _fill(self, size: Size, teams: list[str], busy: list[str]) -> None:
        """Adopt running gangs, the largest first, until the busy teams have equal parts of what the others leave."""
        machine, light, running = self.machine, _nominal(size) // 2, []
        part = (8 * size.nodes - light * (len(teams) - len(busy))) // len(busy)
        for team in teams:
            left = part if team in busy else light
            while left >= min(pods * gpus for pods, gpus, _, _ in _sizes(team)):
                gang = self.draw(team)
                # A gang is running at a given moment in proportion to its run time.
                if gang.gpus <= left and self.dice.uniform(0, DECLARED_S[-1]) < self._run_s[gang.name]:
                    running.append(gang)
                    left -= gang.gpus
        booked = machine.calendar.entries["deadline"].booking
        assert booked is not None
        outside = set(machine.scoring.topology.row).difference(booked.nodes)
        for gang in sorted(running, key=lambda gang: -gang.gpus):
            closed = (outside, ()) if gang.tenant == booked.tenant else (booked.nodes,)
            answers = (
                engine.place(machine.snapshot, gangs.with_excluded_domains(gang, each), machine.scoring)
                for each in closed
            )
            answer = next((each for each in answers if isinstance(each, placements.Placement)), None)
            if answer is not None and machine.ledger.has_quota_for(gang):
                ran_s = self.dice.random() * self._run_s[gang.name]
                machine.handle(events.Adopted(gang, answer.grants, ran_s=ran_s), START)
                self._plan_end(gang.name, START - ran_s)

    def _plan_end(self, name: str, started: float) -> None:
        self._ends[name] = started + self._run_s[name]
        self.plan(self._ends[name], events.GangFinished(name))

    def _plan_fault(self, after: float) -> None:
        """Plan the next fault, about one an hour: a node has a health signal, fails, and is repaired."""
        node, at = self.dice.choice(sorted(self.machine.scoring.topology.row)), after + self.dice.expovariate(1 / HOUR)
        self.plan(at, events.NodeSignalsChanged(node, ("GpuUnhealthy",)))
        self.plan(at + 300, events.NodeFailed(node))
        self.plan(at + HOUR, events.NodeSignalsChanged(node, (), ("GpuUnhealthy",)))
        self.plan(at + HOUR, events.NodeRepaired(node))


def _sizes(team: str) -> dict[tuple[int, int, int, str], int]:
    return SIZES[int(team.rpartition("-")[2]) // 3 % len(SIZES)]


def _pod(gpus: int) -> requests.PodRequest:
    return requests.PodRequest(gpus=gpus, cpu_milli=8000 * gpus, memory_mib=65_536 * gpus)
