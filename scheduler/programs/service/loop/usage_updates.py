"""Sends the decision machine changes to nodes and to foreign usage, which is all usage outside Muster's plans."""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field, replace

from scheduler.controller.lifecycle.views.eviction import disruption_budgets
from scheduler.controller.lifecycle.views.planning import plan_members
from scheduler.controller.writer import devices_free
from scheduler.core.gang import events
from scheduler.core.model import claims, node_constraints, nodes, requests
from scheduler.core.placement import scoring_policies
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import topologies
from scheduler.inputs.cluster import caches, foreign_devices, foreign_usage, pending_daemons, shared_claims
from scheduler.inputs.node_rules import node_name, node_volume_limits, registry
from scheduler.inputs.objects import pods
from scheduler.programs.service.loop import decisions, verifiers

SETTLE_S = 5.0
"""Nodes that return one by one after an outage become schedulable together, once none has returned for this long."""

SETTLE_MOST_S = 30.0
"""The longest delay for a returned node. The delay exists because a gang keeps the bandwidth of the nodes it starts on."""

CROWD = 1000
"""The number of pods counted in one batch at startup, which takes 0.1 to 0.2 s."""


@dataclass(slots=True, eq=False)
class UsageUpdates:
    """Sends changes of nodes, devices and other pods' resource usage to the decision machine, which places gangs."""

    cache: caches.ClusterCache
    core: decisions.Decisions
    foreign: foreign_usage.ForeignUsage
    verifier: verifiers.Verifier
    policy: scoring_policies.ScoringPolicy
    target: targets.TargetWorkload | None = None
    next_due: float = math.inf
    _closed: dict[str, tuple[node_constraints.Taint, ...]] = field(default_factory=dict)
    _returned: dict[str, float] = field(default_factory=dict)
    _nodes: pending_daemons.Nodes = field(default_factory=dict)
    # already reported, and independent of the topology
    _settled: dict[str, pods.Pod] = field(default_factory=dict, init=False)

    def begin(self, now: float) -> None:
        """Report unschedulable nodes and unallocated tainted devices to the decision machine, before any gang is handled.

        A gang that runs on a tainted device is adopted first and keeps it. `update_taints` reports that device
        afterwards.
        """
        self._note_nodes()
        self.update_closed_nodes(now)
        allocated = {
            (row.pool, row.device)
            for on_node in self.cache.claim_index.on_pool.values()
            for claim in on_node.values()
            for row in claim.rows or ()
        }
        self._taint([device for device in self._tainted() if device not in allocated], now)

    def update_fleet(self, now: float) -> None:
        """Recompile the topology if nodes or devices have changed, and send the changes to the decision machine."""
        if not self.cache.pending.take_fleet_change():
            return
        before = self.core.compiled
        compiled = self.core.compiled = self.cache.compile(self.policy, self.target)
        if compiled.scoring is not before.scoring:
            changed = topologies.changed_node_names(before.topology, compiled.topology)
            for event in self.foreign.uncounted(self._returned_in_use(before.topology, compiled.topology, changed)):
                self.core.decide(event, now)
            self._expect_daemons(_opened(before.topology, compiled.topology, changed), self._nodes, now)
            self._note_nodes()
            joined = (node for node in compiled.closed if node not in before.topology.row)
            cordoned = tuple(sorted(node for node in joined if node in compiled.topology.row))
            self.core.decide(events.TopologyChanged(compiled.scoring, cordoned), now)
            for node in cordoned:
                self._close(node, now)
            self.core.registry.fleet_changed()
            self._recount(changed)
            self.verifier.recount(changed)
        self.update_taints(now)

    def update_closed_nodes(self, now: float) -> None:
        """Report to the decision machine which nodes have become unschedulable, and which are schedulable again."""
        entrances = self.core.compiled.entrances
        for node in sorted(self.core.compiled.closed):
            if self._closed.get(node) != entrances.get(node, ()):
                self._close(node, now)
        open_again = sorted(self._closed.keys() - self.core.compiled.closed.keys())
        self._returned = {node: self._returned.get(node, now) for node in open_again}
        self.next_due = self._opens_at(now)
        if now < self.next_due:
            return
        self.next_due = math.inf
        self._expect_daemons(self._returned, {}, now)
        for node in self._returned:
            del self._closed[node]
            self.core.decide(events.NodeUncordoned(node), now)

    def _close(self, node: str, now: float) -> None:
        self._closed[node] = self.core.compiled.entrances.get(node, ())
        self.core.decide(events.NodeCordoned(node, self._closed[node]), now)

    def _note_nodes(self) -> None:
        """Save all nodes' labels and taints. The topology has only those that pods refer to, so new pods can change it too."""
        self._nodes = {name: self.cache.live.node(name) for name in self.core.compiled.topology.row}

    def _expect_daemons(self, opened: Collection[str], before: pending_daemons.Nodes, now: float) -> None:
        """Reserve capacity for expected DaemonSet pods on newly schedulable nodes, before waiting gangs are placed there."""
        for node, like in pending_daemons.expected(opened, self.cache, before):
            for event in self.foreign.expect(node, like, now + pending_daemons.WAIT_S):
                self.core.decide(event, now)

    def _opens_at(self, now: float) -> float:
        """Return when the returned nodes become schedulable: at once, unless other nodes are not Ready and may return too."""
        if not self._returned:
            return math.inf
        nodes = (self.cache.live.node(name) for name in self.core.compiled.closed)
        if all(node is None or node.ready for node in nodes):
            return now
        return min(min(self._returned.values()) + SETTLE_MOST_S, max(self._returned.values()) + SETTLE_S)

    def update_taints(self, now: float) -> None:
        """Report tainted devices to the decision machine, and warn about devices that lack the ownership taint."""
        self._taint(self._tainted(), now)
        self.verifier.taints()

    def update_bound_pods(self, now: float) -> None:
        """Report the usage of newly bound pods without claims, before any other event can start a gang on their nodes.

        Deferred changes can span seconds, so one pod may already use the capacity that another has freed.
        """
        self._report_bound(list(self.cache.pending.moved_pods), now)

    def count_crowd(self, now: float) -> Iterator[None]:
        """Report the resource usage of newly bound pods in batches if there are many, yielding in between.

        The cluster may change meanwhile.
        """
        uids = list(self.cache.pending.moved_pods)
        if len(uids) <= CROWD:
            return
        for first in range(0, len(uids), CROWD):
            yield
            self._report_bound(uids[first : first + CROWD], now)
        self.update_fleet(now)

    def _report_bound(self, uids: Iterable[str], now: float) -> None:
        follows: list[events.Event] = []
        for uid in uids:
            pod = self.cache.pending.moved_pods[uid]
            # A DaemonSet pod may appear in the iteration in which its node becomes schedulable, and then has no
            # placeholder.
            if not (pod.node or pod.owner.kind == "DaemonSet") or pod.claims or pod.finished or self._is_ours(uid, pod):
                continue
            follows += self._changes(pod, False, now)
            if not (pod.extended or pod.mounts):
                self._settled[uid] = pod
        for event in foreign_usage.together(follows):
            self.core.decide(event, now)

    def _is_ours(self, uid: str, pod: pods.Pod) -> bool:
        """Return whether a pod needs no usage entry of its own, because it is deleted or accounted to a gang."""
        planned = self.cache.plans.holders
        if uid in planned or uid not in self.cache.by_uid:
            return True
        return bool(pod.claims) and (
            node_name.is_fixed(pod, self.cache) or shared_claims.is_counted(pod, planned, self.cache)
        )

    def _changes(self, pod: pods.Pod, ours: bool, now: float) -> Iterator[events.Event]:
        """Yield the events that update, in the decision machine, the resource usage of a pod outside Muster's plans."""
        identity = self.cache.gangs.gang_of((pod.namespace, pod.name))
        gang = identity.key if identity is not None and identity.kind != "Pod" else ""
        if gang and not pod.has_devices and plan_members.stands_alone(pod):
            gang = ""
        plans = self.cache.plans
        if not pod.node and (node := plans.assumed.get(pod.uid) or plans.set_aside.get(pod.uid)):
            pod = replace(pod, node=node)
        elif pod.volumes and (node := self.cache.promised_node(pod)):
            pod = replace(pod, nominated=node)
        has_budget = (
            not ours and bool(pod.plugin_devices) and disruption_budgets.select(self.core.stored("budgets"), pod)
        )
        yield from self.foreign.pod(
            registry.with_extra_node_resources(pod, self.cache), ours, self.cache.live, gang, has_budget
        )
        if pod.uid in self.core.victims:  # before the next event has a gang look for victims
            yield from self.foreign.ends((pod.uid,), self._leaves, now)

    def update_foreign_usage(self, now: float) -> None:
        """Send the decision machine the changed usage of pods and claims that belong to no plan."""
        moved = self.cache.pending.take_pods()
        claims = self.cache.pending.take_claims()
        planned = self.cache.plans.holders
        self.core.victims = {uid for uid in self.core.victims if uid in self.cache.by_uid}
        self._update_terminating(moved, now)  # before a gang requests the capacity that these pods free
        mounted = self.cache.mounted.take_moved()
        self._update_volumes(mounted, now)  # before a pod gives back what is still attached
        self._report_moved(moved, now)
        for uid, claim in claims.items():
            there = self.cache.claim(claim.namespace, claim.name)
            ours = uid in planned or there is None or there.uid != uid
            for event in self.foreign.claim(claim, ours, self.cache.live):
                self.core.decide(event, now)
            self._update_terminating(self.core.victims.intersection(self.foreign.users.get(uid, ())), now)
        self._update_volumes(mounted | {pod.node for pod in moved.values() if pod.mounts}, now)
        if self.cache.pending.take_foreign_change() or any(map(self._has_foreign_devices, moved.values())):
            self._update_foreign_devices(now)
        users = (user for uid in claims for user in self.foreign.users.get(uid, ()))
        self._update_terminating((*moved, *users), now)
        for event in (*self.foreign.uncounted(()), *self.foreign.not_coming(now)):
            self.core.decide(event, now)
        self.next_due = min((self.next_due, *self.foreign.coming.values()))
        self._update_overdue(now)

    def _report_moved(self, moved: dict[str, pods.Pod], now: float) -> None:
        """Report the usage of changed pods.

        Finished pods without claims share one event, since each causes a scheduling pass.
        """
        ended = []
        settled, self._settled = self._settled, {}
        for uid, pod in moved.items():
            if not pod.claims and (pod.finished or uid not in self.cache.by_uid):
                ended.append(uid)
            elif (ours := self._is_ours(uid, pod)) or settled.get(uid) is not pod:
                for event in self._changes(pod, ours, now):
                    self.core.decide(event, now)
        for event in self.foreign.ended(ended):
            self.core.decide(event, now)

    def _update_volumes(self, changed: Iterable[str], now: float) -> None:
        """Report to the decision machine the volumes attached to nodes beyond those already counted with their pods."""
        for node in sorted(changed):
            used, unused = Counter[str](), []
            for driver, there in node_volume_limits.attached(node, self.cache).items():
                used[requests.volume_attachment_resource_name(driver)] = sum(map(bool, there.values()))
                unused += [
                    ("/".join(key), requests.volume_attachment_resource_name(driver))
                    for key, users in there.items()
                    if not users
                ]
            for key in self.cache.mounted.pods.get(node, ()) if used else ():
                used -= Counter(dict(self._counted(self.cache.store["pods"][key].uid)))
            for event in self.foreign.volumes(node, +used, sorted(unused), now):
                self.core.decide(event, now)

    def _update_foreign_devices(self, now: float) -> None:
        """Report to the decision machine how many of other DRA drivers' devices new pods can't get.

        Terminating usage goes first, so that it never appears free.
        """
        terminating = foreign_devices.resources_of_terminating_pods(self.cache, self._counted)
        missing = foreign_devices.missing(self.cache, self._counted)
        for event in (*self.foreign.leaving_devices(terminating, now), *self.foreign.foreign_devices(missing)):
            self.core.decide(event, now)

    def _has_foreign_devices(self, pod: pods.Pod) -> bool:
        return any((pod.namespace, ref.claim) in self.cache.claim_index.foreign_claims for ref in pod.claims)

    def _counted(self, uid: str) -> tuple[tuple[str, int], ...]:
        """Return the named resources, such as volume attachments, that the scheduler already counts as used by a pod."""
        gang = self.core.registry.gangs.get(self.cache.plans.holders.get(uid, ""))
        if gang is not None and gang.placement is not None:
            rank, grants = gang.ranked.index(uid) if uid in gang.ranked else math.inf, gang.placement.grants
            return grants[int(rank)].resources if rank < len(grants) else ()
        reported = self.foreign.reported.get(f"pod/{uid}")
        return reported.use.resources if reported is not None else ()

    def _update_terminating(self, moved: Iterable[str], now: float) -> None:
        """Report the capacity that will soon be free because pods in `moved` (UIDs) are terminating."""
        for event in self.foreign.ends(moved, self._leaves, now):
            self.core.decide(event, now)

    def _update_overdue(self, now: float) -> None:
        """Report the capacity that terminating pods have failed to free in time, so that waiting gangs may preempt others."""
        late = []
        for holder, since in self.foreign.terminating.items():
            left_s = max((self._left_s(uid, now - since) for uid in self.foreign.users_of(holder)), default=0.0)
            if left_s > 0:
                self.next_due = min(self.next_due, now + left_s)
            else:
                late.append(holder)
        for uid in (uid for holder in late for uid in self.foreign.users_of(holder)):
            if (successor := self.cache.plans.remove_victim(uid)) is not None:
                self.cache.gangs.mark(successor.key)  # its constraints apply to that gang again
        follows = list(self.foreign.mark_stuck(late))
        self.cache.plans.set_unreleased(self.foreign.unreleased())
        for event in follows:
            self.core.decide(event, now)

    def _leaves(self, uid: str) -> bool:
        """Return whether a pod is evicted, terminating, finished or gone.

        This is False for claim consumers that are not pods.
        """
        pod = self.cache.pod_of(uid)
        if pod is None:
            return "/" not in uid
        return bool(pod.deleting or pod.evicted or pod.finished) or uid in self.core.victims

    def _left_s(self, uid: str, known_s: float) -> float:
        """Return how many more seconds to wait for the devices of a pod that has counted as terminating for `known_s`."""
        pod = self.cache.pod_of(uid)
        if pod is None or pod.finished or (uid in self.core.victims and not (pod.deleting or pod.evicted)):
            return devices_free.TERMINATION_WAIT_S - known_s
        return devices_free.seconds_to_keep_awaiting_pod(self.cache, pod) if self._leaves(uid) else 0.0

    def update_conflicts(self, now: float) -> None:
        """Exclude doubly allocated devices from placement, and readmit those whose conflict is resolved."""
        for event in self.verifier.devices(self.foreign):
            self.core.decide(event, now)

    def _tainted(self) -> list[tuple[str, str]]:
        return [(node, name) for node, name, _ in self.core.compiled.tainted]

    def _taint(self, tainted: Iterable[tuple[str, str]], now: float) -> None:
        for event in list(self.foreign.taints(tainted, self.cache.live)):
            self.core.decide(event, now)

    def _returned_in_use(
        self, before: topologies.Topology, after: topologies.Topology, changed: set[str]
    ) -> list[nodes.NodeTopology]:
        """Return the nodes with newly published devices that pods outside all plans already use.

        After a reboot, such devices are in existing claims. After a driver is installed, device plugin pods may use
        them.
        """
        planned, returned, live = self.cache.plans.holders, [], self.cache.live
        changed = {name for name in changed if name in after.row}
        there = (pod for name in changed for pod in self.cache.indexed.on_node(name) if pod.extended)
        plugged = {pod.node for pod in there if not pod.finished and foreign_usage.is_plugged(pod, live)}
        for name in sorted(plugged | (self.cache.claim_index.on_pool.keys() & changed)):
            others = [
                claim for claim in self.cache.claim_index.on_pool.get(name, {}).values() if claim.uid not in planned
            ]
            rows = [row for claim in others for row in claim.rows or () if row.pool == name]
            used = {row.device for row in rows}
            machine, index = after.nodes[after.row[name]], before.row.get(name)
            had = before.nodes[index] if index is not None else None
            new = claims.devices_by_any_published_name(machine).keys() - (
                claims.devices_by_any_published_name(had) if had is not None else {}
            )
            if used & new or (new and (name in plugged or any(foreign_usage.unpublished(live.machine(name), rows)))):
                returned.append(machine)
        return returned

    def _recount(self, nodes: Collection[str]) -> None:
        """Mark the claims and device plugin pods on `nodes` for recounting, because the nodes' devices may have changed."""
        for node in sorted(nodes):
            for claim in self.cache.claim_index.on_pool.get(node, {}).values():
                self.cache.pending.requeue_claim(claim)
        there = (pod for node in nodes for pod in self.cache.indexed.on_node(node))
        self.cache.recount((pod.namespace, pod.name) for pod in there if pod.extended)


def _opened(before: topologies.Topology, after: topologies.Topology, changed: Iterable[str]) -> set[str]:
    """Return the `changed` nodes that are new or have different labels or taints."""

    def marks(fleet: topologies.Topology, name: str) -> object:
        row = fleet.row.get(name)
        return None if row is None else (fleet.nodes[row].labels, fleet.nodes[row].taints)

    return {name for name in changed if name in after.row and marks(before, name) != marks(after, name)}
