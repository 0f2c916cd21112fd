"""The decision machine under any order of events, watched by a model in plain dictionaries.

S1-S7, S9 and S11 of the invariants in docs/architecture.md, recomputed from effects alone.
"""

import pickle
from collections.abc import Collection
from dataclasses import replace
from typing import Any

from hypothesis import HealthCheck, settings, strategies
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from scheduler.gang import decision_machine, effects, events, queue_config, queues
from scheduler.gang.queries import exclusions, queue_order
from scheduler.model import gangs, nodes, reasons, requests
from scheduler.model.machine_models import gpu_models
from scheduler.placement import engine, placements, scoring_policies, scorings
from scheduler.snapshot import snapshots, topologies
from simulator import oracle
from tests.gang import ledger
from tests.placement import fleets

PODS = {
    "whole": requests.PodRequest(gpus=1, cpu_milli=1000),
    "pair": requests.PodRequest(gpus=2),
    "node": requests.PodRequest(gpus=4),
    "wide": requests.PodRequest(gpus=8),
    "half": requests.PodRequest(gpus=1, gpu_milli=500),
    "quarter": requests.PodRequest(gpus=1, gpu_milli=250),
    "odd": requests.PodRequest(gpus=1, gpu_milli=700, cpu_milli=500),
    "cpu": requests.PodRequest(cpu_milli=3000),
    "slice": requests.PodRequest(gpus=1, mig="1g.5gb"),
    "slices": requests.PodRequest(gpus=2, mig="3g.20gb"),
    "wired": requests.PodRequest(gpus=1, nics=1),
    "picky": requests.PodRequest(gpus=1, nodes=ledger.IN_POOL_A),
    "tolerant": requests.PodRequest(gpus=2, nodes=ledger.TOLERANT),
}
SEGMENTS = (None, None, None, gangs.Segment(2, "rack"), gangs.Segment(2, "node"))
SPREADS = (None, None, None, gangs.Spread("rack", 2), gangs.Spread("node", 1))
ALIVE = ("waiting", "running", "resting")
PICK = strategies.integers(0, 31)
RACKS = strategies.lists(
    strategies.lists(strategies.sampled_from((0, 2, 4, 4, 8)), min_size=1, max_size=3), min_size=1, max_size=4
)


def fleet(racks: list[list[int]]) -> tuple[topologies.Topology, dict[str, tuple[str, str]]]:
    """Compile unequal racks, two to a block."""
    paths = {f"n{r}{i}": (f"b{r // 2}", f"r{r}") for r, rack in enumerate(racks) for i in range(len(rack))}
    built = {f"n{r}{i}": node(f"n{r}{i}", gpus, i) for r, rack in enumerate(racks) for i, gpus in enumerate(rack)}
    return fleets.fleet(paths, built), paths


def node(name: str, gpus: int, place: int) -> nodes.NodeTopology:
    """Build a machine: the second of a rack is in pool b and has partitions, the third has a taint."""
    built = fleets.machine(name, gpus, 8, model=gpu_models.A100_SXM4_40 if place == 1 else fleets.SMALL)
    return replace(
        built,
        gpus=tuple(replace(gpu, mig_enabled=place == 1) for gpu in built.gpus),
        labels=(("pool", "aba"[place]),),
        taints=(ledger.TAINT,) if place == 2 else (),
    )


@strategies.composite
def wishes(draw: strategies.DrawFn) -> dict[str, Any]:
    """Draw roles and constraints in words, short enough to read in a failing example."""
    kinds = draw(strategies.lists(strategies.sampled_from(sorted(PODS)), min_size=1, max_size=2, unique=True))
    pods = {kind: draw(strategies.sampled_from((1, 1, 2, 2, 4))) for kind in kinds}
    return {
        "pods": pods,
        "required": draw(strategies.sampled_from(("", "", "", "rack", "block", "node"))),
        "preferred": draw(strategies.sampled_from(("", "rack"))),
        "min_member": draw(strategies.sampled_from((0, 0, 1, sum(pods.values())))),
        "priority": draw(strategies.integers(0, 2)),
        "tenant": draw(strategies.sampled_from(("ml", "ml", "ml", "web", "web", "web", "guest"))),
        "preemptible": draw(strategies.sampled_from((True, True, False))),
        "expected_s": draw(strategies.sampled_from((0.0, 5.0, 50.0))),
        "segment": draw(strategies.sampled_from(SEGMENTS)),
        "spread": draw(strategies.sampled_from(SPREADS)),
    }


def gang(name: str, pods: dict[str, int], required: str = "", preferred: str = "", **fields: Any) -> gangs.Gang:
    """Build the gang that a wish describes; only roles of whole segments have segments."""
    segment, spread = fields.pop("segment", None), fields.pop("spread", None)
    roles = tuple(
        gangs.Role(kind, count, PODS[kind], segment=segment if count % 2 == 0 else None, spread=spread)
        for kind, count in pods.items()
    )
    return gangs.Gang(name, roles, constraint=gangs.TopologyConstraint(required, preferred), **fields)


class Fleet(RuleBasedStateMachine):
    """Events in any order, also twice, too late, and about nobody."""

    @initialize(
        racks=RACKS,
        queue=strategies.fixed_dictionaries(
            {
                "mode": strategies.sampled_from(("fifo", "skip", "easy", "quick")),
                "preempt": strategies.booleans(),
                "reservation_s": strategies.sampled_from((0.0, 0.0, 3.0)),
                "patience_s": strategies.sampled_from((0.0, 5.0)),
            }
        ),
        quotas=strategies.sampled_from((None, None, None, (4, 4), (8, 16))),
        rules=strategies.tuples(
            strategies.sampled_from(("best-fit", "fgd", "first-fit", "opportunity-cost")),
            strategies.sampled_from(fleets.DOMAINS),
        ),
        crowd=strategies.lists(wishes(), min_size=4, max_size=12),
    )
    def start(self, racks: Any, queue: Any, quotas: Any, rules: Any, crowd: Any) -> None:
        self.racks, self.now, self.book = racks, 0.0, ledger.Ledger()
        pods, domains = rules
        spec = scoring_policies.Spec(
            pods=scoring_policies.PodScoring(rule=pods), gangs=scoring_policies.GangScoring(domains=domains)
        )
        self.policy = scoring_policies.ScoringPolicy(metadata=scoring_policies.Metadata(name="test"), spec=spec)
        given = () if quotas is None else (queue_config.Quota("ml", *quotas), queue_config.Quota("web", quotas[0]))
        self.book.quotas = {quota.tenant: quota for quota in given}
        config = queue_config.QueueConfig(quotas=given, easy_depth=20, **queue)
        self.core = decision_machine.Machine(self.compiled(racks), config)
        self.submit(crowd)

    def compiled(self, racks: list[list[int]]) -> scorings.Scoring:
        built, paths = fleet(racks)
        self.book.nodes = {node.name: node for node in built.nodes}
        self.book.paths = paths
        return scorings.compile_scoring(self.policy, built)

    def tell(self, event: events.Event) -> list[Any]:
        answer = self.core.handle(event, self.now)
        for effect in answer:
            self.book.apply(self.core.snapshot.topology, effect, self.now, self.core.config.reservation_s)
        return answer

    @rule(crowd=strategies.lists(wishes(), min_size=1, max_size=4))
    def submit(self, crowd: list[dict[str, Any]]) -> None:
        for wish in crowd:
            name = f"g{len(self.book.known)}"
            self.offer(gang(name, **wish))

    @rule(rack=strategies.integers(0, 3), more=strategies.integers(0, 1))
    def submit_rack(self, rack: int, more: int) -> None:
        """A gang exactly as large as a rack, or one pod larger."""
        chosen = self.racks[rack % len(self.racks)]
        if sum(chosen) + more:
            self.offer(gang(f"g{len(self.book.known)}", {"pair": sum(chosen) // 2 + more}, "rack"))

    @rule(pick=PICK)
    def submit_again(self, pick: int) -> None:
        """Twice the same: known ones are ignored, those that are gone are new."""
        names = sorted(self.book.known)
        if names:
            self.offer(self.book.known[names[pick % len(names)]])

    def offer(self, gang: gangs.Gang) -> None:
        if self.book.state.get(gang.name) in ALIVE:
            assert not self.tell_nothing(events.GangSubmitted(gang))
            return
        self.book.known[gang.name], self.book.state[gang.name] = gang, "waiting"
        answer = self.tell(events.GangSubmitted(gang))
        replies = [effect for effect in answer if effect.gang.name == gang.name]
        assert replies, "a gang that was submitted starts, waits or is rejected, and is told which"

    def gang(self, pick: int, *states: str) -> str:
        """Return a gang that is in one of some states, or else one that nobody knows."""
        names = sorted(name for name, where in self.book.state.items() if where in (states or ALIVE))
        return names[pick % len(names)] if names else "ghost"

    @rule(pick=PICK)
    def finish(self, pick: int) -> None:
        name = self.gang(pick)
        was = self.book.state.get(name)
        if was is None:
            assert not self.tell_nothing(events.GangFinished(name))
            return
        self.book.leave(name, "finished" if was == "running" else "cancelled")
        self.tell(events.GangFinished(name) if was == "running" else events.GangCancelled(name))

    @rule(pick=PICK, more=strategies.integers(1, 3))
    def grow(self, pick: int, more: int) -> None:
        """A gang that started with some of its pods asks for others."""
        name = self.gang(pick, "running")
        has, wanted = len(self.book.pods.get(name, ())), self.book.known.get(name)
        if wanted is None or has == wanted.size:
            return
        part = gangs.first(wanted, min(wanted.size, has + more))
        stays = (*range(has), *(-1 for _ in range(part.size - has)))
        for effect in self.core.handle(events.GangChanged(part, stays), self.now):
            if isinstance(effect, effects.Wait) and effect.gang.name == name:
                assert self.book.over_quota(part) == (effect.rejection.reason is reasons.Reason.QUOTA)
            else:
                self.book.apply(self.core.snapshot.topology, effect, self.now, self.core.config.reservation_s)

    @rule(pick=PICK)
    def repeat_the_end(self, pick: int) -> None:
        name = self.gang(pick, "finished", "cancelled", "rejected")
        assert not self.tell_nothing(events.GangFinished(name))
        assert not self.tell_nothing(events.BindFailed(name))

    @rule(pick=PICK)
    def bound(self, pick: int) -> None:
        name = self.gang(pick)
        self.book.reserved_until.pop(name, None)
        assert not self.tell(events.Bound(name))

    @rule(pick=PICK)
    def bind_failed(self, pick: int) -> None:
        name = self.gang(pick, "running")
        if name == "ghost":
            assert not self.tell_nothing(events.BindFailed(name))
            return
        self.book.leave(name, "resting")
        self.tell(events.BindFailed(name))

    @rule(pick=PICK, reason=strategies.sampled_from(effects.Eviction), pods=strategies.sampled_from((None, ("uid",))))
    def request_eviction(self, pick: int, reason: effects.Eviction, pods: tuple[str, ...] | None) -> None:
        name = self.gang(pick)
        event = events.EvictionRequested(name, reason, pods=pods)
        if pods is None and self.book.state.get(name) != "running":
            assert not self.tell_nothing(event)
            return
        self.book.requested[name] = reason, pods
        self.tell(event)
        assert not self.book.requested

    @rule(seconds=strategies.integers(1, 70))
    def wait(self, seconds: int) -> None:
        """Let time pass, but never past a tick that is due."""
        target = self.now + seconds
        while (due := self.core.next_tick()) <= target:
            assert due > self.now
            self.now = due
            self.wake()
            self.tell(events.Tick())
        self.now = target
        assert not self.tell_nothing(events.Tick())

    def wake(self) -> None:
        for name, (until, _, _) in self.core.records.back_offs.items():
            if until <= self.now:
                self.book.state[name] = "waiting"

    def node(self, index: int) -> str:
        """Return a node, every other time one that holds something."""
        busy = sorted({node for pods in self.book.pods.values() for node, *_ in pods})
        names = busy if busy and index % 2 else sorted(self.book.nodes)
        return names[index // 2 % len(names)]

    @rule(index=PICK)
    def fail_node(self, index: int) -> None:
        node = self.node(index)
        if "failed" in self.book.down[node]:
            assert not self.tell_nothing(events.NodeFailed(node))
        self.book.down[node].add("failed")
        self.tell(events.NodeFailed(node))

    @rule(index=PICK)
    def repair_node(self, index: int) -> None:
        node = self.node(index)
        self.book.down[node].discard("failed")
        self.tell(events.NodeRepaired(node))

    @rule(index=PICK, on=strategies.booleans())
    def cordon(self, index: int, on: bool) -> None:
        node = self.node(index)
        if on:
            self.book.down[node].add("cordoned")
            self.tell(events.NodeCordoned(node))
            assert not self.tell_nothing(events.NodeCordoned(node))
        else:
            self.book.down[node].discard("cordoned")
            self.tell(events.NodeUncordoned(node))

    @rule(index=PICK, gpu=strategies.integers(0, 8))
    def fail_gpu(self, index: int, gpu: int) -> None:
        node = self.node(index)
        if gpu >= len(self.book.nodes[node].gpus) or (node, gpu) in self.book.failed:
            assert not self.tell_nothing(events.DeviceFailed(node, gpu))
            return
        self.book.failed.add((node, gpu))
        self.tell(events.DeviceFailed(node, gpu))

    @rule(index=PICK, gpu=strategies.integers(0, 8))
    def repair_gpu(self, index: int, gpu: int) -> None:
        node = self.node(index)
        self.book.failed.discard((node, gpu))
        self.tell(events.DeviceRepaired(node, gpu))

    @rule(racks=RACKS)
    def rebuild(self, racks: list[list[int]]) -> None:
        """Another fleet: names stay, machines come, go, grow and shrink."""
        self.racks = racks
        compiled = self.compiled(racks)
        names = self.book.nodes
        self.book.failed = {(n, g) for n, g in self.book.failed if n in names and g < len(names[n].gpus)}
        for node in [node for node in self.book.down if node not in names]:
            del self.book.down[node]
        self.tell(events.TopologyChanged(compiled))

    @precondition(lambda self: self.book.quotas)
    @rule(ml=strategies.integers(0, 8), web=strategies.integers(0, 8), borrow=strategies.integers(0, 8))
    def change_quotas(self, ml: int, web: int, borrow: int) -> None:
        given = (queue_config.Quota("ml", ml, borrow), queue_config.Quota("web", web))
        self.book.quotas = {quota.tenant: quota for quota in given}
        self.tell(events.QuotasChanged(given))

    @rule()
    def restart(self) -> None:
        """A machine that was written down and read back goes on as the one it was."""
        self.core = pickle.loads(pickle.dumps(self.core))

    def tell_nothing(self, event: events.Event) -> list[Any]:
        """S9: an event that says nothing new has no effect and changes nothing."""
        before = fleets.image(self.core.snapshot), sorted(self.core.queue.waiting), self.core.decisions
        answer = self.tell(event)
        assert before == (fleets.image(self.core.snapshot), sorted(self.core.queue.waiting), self.core.decisions)
        return answer

    @invariant()
    def capacity_is_kept(self) -> None:
        """S1, S2: no GPU over-used; free and taken make the whole, recomputed from the pods."""
        gpus, cpu = self.book.free()
        assert all(0 <= left <= 1000 for left in gpus.values()) and all(left >= 0 for left in cpu.values())
        snapshot = self.core.snapshot
        for (node, gpu), left in gpus.items():
            row = snapshot.topology.row[node]
            assert int(snapshot.gpu_free[row, gpu]) == left
            assert bool(int(snapshot.free_mask[row]) >> gpu & 1) == (left == 1000 and not self.book.down[node])
        for node, cores in cpu.items():
            assert int(snapshot.cpu_free[snapshot.topology.row[node]]) == cores
            free_nics = (1 << len(self.book.nodes[node].nics)) - 1 & ~self.book.nics(node)
            assert int(snapshot.nic_mask[snapshot.topology.row[node]]) == free_nics
        whole = sum(left == 1000 and not self.book.down[node] for (node, _), left in gpus.items())
        assert snapshot.free_gpus == whole

    @invariant()
    def every_gang_is_in_one_place(self) -> None:
        """S6: waiting, running, resting or gone, and the machine agrees."""
        places = {where: {n for n, at in self.book.state.items() if at == where} for where in ALIVE}
        assert set(self.core.queue.waiting) == places["waiting"]
        assert {holder.gang.name for holder in self.core.held} == places["running"] == set(self.book.pods)
        assert set(self.core.records.back_offs) == places["resting"]
        self.core.check_invariants()
        used = {tenant: milli for tenant, milli in self.core.ledger.used.items() if milli}
        assert used == {tenant: milli for tenant, milli in self.book.used().items() if milli}

    @invariant()
    def who_waits_has_to(self) -> None:
        """S7, S11: a reason for everybody, and true: by quota, by the engine and, for whole gangs, by the solver."""
        blocked = False
        for entry in queue_order.in_turn(self.core, self.core.queue.in_order()):
            ahead = [other.gang for other in self.core.queue.in_order() if other.key < entry.key]
            waiting_gang = entry.gang
            why = self.core.why(waiting_gang.name)
            assert why is not None and why.gang == waiting_gang.name
            if why.reason is reasons.Reason.QUOTA:
                assert self.book.over_quota(waiting_gang)
                continue
            assert not self.book.over_quota(waiting_gang)
            if why.reason is reasons.Reason.QUEUED:
                kept = any(self.leaves_quota(waiting_gang, other) for other in ahead)
                assert kept or (blocked and self.core.config.mode != "skip")
                continue
            kept = self.kept_from(entry)
            asked = gangs.closed_to(waiting_gang, kept) if kept else waiting_gang
            answer = engine.place(self.core.snapshot, asked, self.core.scoring, self.core.tiers)
            assert not isinstance(answer, placements.Placement)
            before = (
                engine.place(self.core.snapshot, waiting_gang, self.core.scoring, self.core.tiers) if kept else answer
            )
            reasons_now = [now for now in (answer, before) if isinstance(now, reasons.Rejection)]
            assert (why.reason, why.missing, why.nearest) in [
                (now.reason, now.missing, now.nearest) for now in reasons_now
            ]
            assert kept or self.book.true_reason(why), str(why)
            request = waiting_gang.roles[0].request
            if (
                not blocked
                and len(waiting_gang.roles) == 1
                and waiting_gang.minimum == waiting_gang.size
                and not (request.mig or request.nics)
            ):
                assert not oracle.feasible(self.open_to(request, kept), waiting_gang)
            blocked = True

    def leaves_quota(self, gang: gangs.Gang, earlier: gangs.Gang) -> bool:
        """Return whether quota can be kept from a gang for an earlier one: of its tenant, or one that can only borrow."""
        mine = self.book.quotas.get(earlier.tenant)
        borrows = mine is not None and ledger.milli(earlier, ledger.least(earlier)) > mine.nominal * 1000
        return bool(self.book.quotas) and (gang.tenant == earlier.tenant or borrows)

    def kept_from(self, entry: queues.Waiting) -> frozenset[str]:
        """Return the nodes that are kept for a gang that has waited too long, or waits within its quota."""
        return exclusions.against(self.core, entry.gang, entry.key).nodes

    def open_to(self, request: requests.PodRequest, kept: Collection[str]) -> snapshots.Snapshot:
        """Return the snapshot without the nodes that the solver, which reads no labels and taints, must not use."""
        room = self.core.snapshot.copy()
        for name, node in self.book.nodes.items():
            if (name in kept or not ledger.takes(node, request)) and room.up[room.topology.row[name]]:
                room.set_up(room.topology.row[name], False)
        return room


TestFleet = Fleet.TestCase
TestFleet.settings = settings(
    max_examples=40, stateful_step_count=30, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
