"""Drives the decision machine as the live scheduler does for the groups of a DisaggregatedSet, with default settings.

This module also runs on the code of release 0.8.0. It reports no replica as movable.
"""

import dataclasses
import time
from collections import deque

from benchmarks.serving.units.episodes import STAGES, Cluster, Work
from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.model import causes, fabrics, gangs, node_constraints, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scorings
from scheduler.core.snapshot import topologies
from scheduler.inputs import policies
from scheduler.programs.service import config, queue_settings
from scheduler.programs.service.loop import mix_updates

RACK = "rack"
KNOWS_UNITS = "awaits" in {each.name for each in dataclasses.fields(gangs.Replica)}


class Muster:
    """`decided_s` is the processor time that the decision machine has used."""

    def __init__(self, cluster: Cluster, preempts: bool) -> None:
        nodes = {
            name: dataclasses.replace(catalog.build_node_of_model("hgx-h100", name), labels=((RACK, rack),))
            for name, rack in cluster.racks.items()
        }
        paths = {name: (rack,) for name, rack in cluster.racks.items()}
        self._fleet = topologies.compile_topology(fabrics.build_from_domain_paths(nodes, paths, (RACK,)))
        scoring = scorings.compile_scoring(policies.load(policies.DEFAULT), self._fleet)
        settings = queue_settings.of(config.Config(preempt="execute" if preempts else "offer"))
        self._cluster, self._machine = cluster, decision_machine.Machine(scoring, settings)
        self._mixes = mix_updates.MixUpdates()
        self._work: dict[str, Work] = {}
        self._queued_us: dict[Work, int] = {}
        self._described: dict[Work, object] = {}
        self.decided_s = 0.0

    def submitted(self, work: Work) -> None:
        self._work[work.name], self._queued_us[work] = work, int(self._cluster.now * 1e6) + len(self._work)
        self._handle(self._submission(work))

    def ended(self, work: Work) -> None:
        self._handle((events.GangCancelled if work.unit else events.GangFinished)(work.name))

    def minute_passed(self) -> None:
        if self._machine.next_timer_at() <= self._cluster.now:
            self._handle(events.Tick())
        self._handle(events.QueueAged())

    def _handle(self, first: events.Event) -> None:
        """Send an event, and all that the live scheduler would send in answer to its effects."""
        cluster, due, refused = self._cluster, deque([first]), set[Work]()
        while due or (due := deque(self._updates(refused))):
            event, began = due.popleft(), time.process_time()
            decided = self._machine.handle(event, cluster.now)
            self.decided_s += time.process_time() - began
            for effect in decided:
                assert not isinstance(effect, effects.Reject), effect
                if not isinstance(effect, effects.Start | effects.Evict):
                    continue
                work = self._work[effect.gang.name]
                if work in refused:
                    continue
                if isinstance(effect, effects.Evict):
                    cluster.evict(work)
                    due.append(events.GangChanged(self._gang(work)))
                elif cluster.allows(work, nodes := self._nodes(effect)):
                    cluster.start(work, nodes)
                    due.append(events.Bound(work.name))
                else:  # An earlier start of the same pass has changed what its pod affinity allows.
                    refused.add(work)
                    due.append(events.GangCancelled(work.name))
            if update := self._mixes.after(event, self._fleet):
                due.append(update)

    def _updates(self, refused: set[Work]) -> list[events.Event]:
        """Return the next event that brings a waiting replica up to date, if any."""
        for work in sorted((each for each in self._cluster.waiting if each.unit), key=self._queued_us.__getitem__):
            if work in refused:
                refused.remove(work)
                return [self._submission(work)]
            if self._described[work] != self._facts(work):
                return [events.GangChanged(self._gang(work))]
        return []

    def _nodes(self, start: effects.Start) -> list[str]:
        return [self._fleet.nodes[grant.node].name for grant in start.placement.grants]

    def _submission(self, work: Work) -> events.GangSubmitted:
        waited_s = max(0.0, self._cluster.now - self._queued_us[work] / 1e6)
        return events.GangSubmitted(self._gang(work), waited_s, self._queued_us[work])

    def _facts(self, work: Work) -> object:
        """Return what a replica's gang depends on, other than the replica itself."""
        assert work.unit is not None
        return self._cluster.racks_of_slices(work.unit), self._cluster.sizes[work.unit]

    def _gang(self, work: Work) -> gangs.Gang:
        if (unit := work.unit) is None:
            return gangs.Gang(work.name, (gangs.Role("pod", work.pods, requests.PodRequest(gpus=work.gpus)),))
        self._described[work], level = self._facts(work), RACK if unit.needs_rack else ""
        rules = ("In", causes.Source.POD_AFFINITY), ("NotIn", causes.Source.POD_ANTI_AFFINITY)
        selector = tuple(
            node_constraints.Requirement(RACK, operator, tuple(sorted(racks)), passing="its slice", source=source)
            for (operator, source), racks in zip(rules, self._cluster.racks_of_slices(unit), strict=True)
            if racks
        )
        request = requests.PodRequest(gpus=work.gpus, nodes=node_constraints.NodeConstraints(selector))
        service = gangs.ServiceName("ml", "LeaderWorkerSet", f"{unit.model}-{unit.number}-{work.stage}")
        replica = gangs.Replica(unit.model, work.stage, unit=f"{unit.model}/{unit.number}", service=service)
        if KNOWS_UNITS:
            awaits = tuple(stage for stage in STAGES if stage != work.stage)
            sizes = tuple(sorted(zip(STAGES, self._cluster.sizes[unit], strict=True)))
            replica = dataclasses.replace(replica, awaits=awaits, unit_sizes=sizes, level=level)
        return gangs.Gang(
            work.name,
            (gangs.Role("pod", work.pods, request),),
            constraint=gangs.TopologyConstraint(level if work.pods > 1 else ""),
            priority=1000,
            replica=replica,
            serves=True,
        )
