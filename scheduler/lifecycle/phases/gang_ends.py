"""Ends gangs, and waits for those whose owners are about to make all their pods anew."""

from dataclasses import dataclass

from scheduler.gang import deadlines, events
from scheduler.gang.reservations import short_gangs
from scheduler.gang.reservations.reserved_capacity import Purpose
from scheduler.lifecycle import missing_pods, patience, tracked_gangs
from scheduler.lifecycle.phases.operators import restarts
from scheduler.lifecycle.views import recreated_gangs
from scheduler.messages import gang_messages
from scheduler.service.loop import decisions, usage_updates
from scheduler.workloads import identities, model_gangs, outlines, well_known


@dataclass(slots=True, eq=False)
class GangEnds:
    """Looks at gangs of which no pod is left."""

    core: decisions.Decisions
    usage: usage_updates.UsageUpdates
    missing: missing_pods.MissingPods

    def end(self, gang: tracked_gangs.TrackedGang, now: float, keep_record: bool = False) -> None:
        """Forget a gang, and its record unless that is to stay; what it holds in the API is foreign until given back.

        Nothing is learned from the run time of one whose pods run on, as those of another gang; of a service, since others like
        it may run for good; and of one that did not start, was suspended, or failed early.
        """
        serves = any(member.pod.owner.kind in well_known.SERVICES for member in gang.workload.members)
        runs_on = any(
            not self.core.known.store["pods"][self.core.known.by_uid[uid]].deleting for uid in self.core.running(gang)
        )
        suspended = recreated_gangs.is_suspended(self.core.view, gang.workload.identity)
        untold = gang.plan is None or runs_on or serves or suspended or self._failed_early(gang, now)
        self.core.registry.forget(gang)
        self.core.executor.observer.ended(gang.key)
        if not keep_record:
            self.core.executor.abandon(gang)
        self.core.drop_plan(gang)
        self.usage.update_foreign_usage(now)
        self.core.room_appeared = True
        self.core.decide(events.GangCancelled(gang.key) if untold else events.GangFinished(gang.key), now)
        if not keep_record or gang.key not in self.core.declined:
            gang.says("")  # an Event that was put off must not come any more
        if not keep_record:
            self.core.executor.finished(gang)

    def check_vanished(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """End a gang without pods, unless they are about to come or to be recreated."""
        if gang.reserver and gang.plan is None:
            return
        bare = gang.bare if gang.workload.members else gang.last_pod is not None and not gang.last_pod.owner.uid
        if gang.evicted_at is not None and gang.plan is None and not gang.renamed and not bare:
            kept_until = gang.evicted_at + self.missing.patience.respawn_s
            left = self.core.known.gangs.members(identities.base(gang.workload.identity).key)
            comes = self._comes_back(gang, now)
            if now < kept_until and (left or gang.placement is not None or comes) and not self._comes_later(gang):
                until = kept_until if left or gang.placement is not None else gang.vanishes(now) + patience.REMAKE_S
                self.core.registry.postpone(gang, min(until, kept_until))
                if gang.placement is not None and all(pod.finished for pod in left):
                    self.missing.say_reserved(gang, "its pods have still to be made anew", now)
                return
            self.pause(gang, now)
        elif gang.plan is not None and self._comes_back(gang, now):
            self.core.registry.postpone(gang, now + patience.LOOK_S)  # the owner may go meanwhile
            if now >= gang.vanishes(now) + patience.SAY_S:
                gang.runs_short()
                text = gang_messages.vanished(self._kept_s(gang)) + self.missing.failed_leaders(gang)
                self.core.executor.say_short(gang, text)
            return
        self.end(gang, now)

    def pause(self, gang: tracked_gangs.TrackedGang, now: float) -> None:
        """Remember the place in the queue of an evicted gang whose owner takes its time to make the next pods."""
        if recreated_gangs.comes_back(self.core.view, gang.workload.identity):
            self.core.places.keep(gang.key, now, now + patience.OWNER_S)

    def _comes_back(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Return whether all pods are about to be made anew; their owner needs no more than a moment for that."""
        known, since = self.core.known, gang.vanishes(now)
        there = [known.store["pods"][known.by_uid[uid]] for uid in gang.ranked if uid in known.by_uid]
        if there and all(map(outlines.has_succeeded, there)):
            return False
        return now < since + self._kept_s(gang) and not self.missing.has_lost_quota(gang.workload, gang.last_pod)

    def _kept_s(self, gang: tracked_gangs.TrackedGang) -> float:
        """Return for how long the next pods of a gang are waited for when none is left; 0 where none will come."""
        identity, owned = gang.workload.identity, gang.placement is not None and gang.placement.gang.movable
        match recreated_gangs.successors(self.core.view, identity, gang.owners, owned, gang.renamed):
            case recreated_gangs.Successors.AT_ONCE:
                return patience.BEHIND_S
            case recreated_gangs.Successors.SOON:
                return self._kept_for_followers_s(gang)
            case recreated_gangs.Successors.UNKNOWN if owned:
                return restarts.kept_s(self.core.view, gang)
            case _:
                return 0.0

    def _kept_for_followers_s(self, gang: tracked_gangs.TrackedGang) -> float:
        """Return for how long a stage keeps its devices: new leaders count on them, and the next pods come when those run."""
        machine, tree = self.core.machine, self.core.compiled.topology.tree
        parents = identities.parents(gang.workload.identity)
        leaders = next((machine.held[key] for key in parents if key in machine.held), None)
        if leaders is None or gang.placement is None:
            return 0.0 if self._leaders_wait(gang) else patience.REMAKE_S
        for (_, role, _), leader in zip(leaders.gang.ranks(), leaders.placement.grants, strict=False):
            if role.followers is None:
                continue
            level = tree.level_index(role.followers.level)
            if level is None:
                elsewhere = machine.reservations.of(Purpose.FOLLOWERS).get(leaders.gang.name)
                return 0.0 if elsewhere is not None and elsewhere.nodes else short_gangs.LEADER_S
            if tree.ancestor[level][leader.node] == tree.ancestor[level][gang.placement.grants[0].node]:
                return short_gangs.LEADER_S
        return patience.REMAKE_S

    def _comes_later(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether an evicted gang would wait in vain: its owner has no use for it, or its leaders wait themselves."""
        identity = gang.workload.identity
        if identity.kind in model_gangs.REMADE and not recreated_gangs.comes_back(self.core.view, identity):
            return True
        return self._leaders_wait(gang)

    def _leaders_wait(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether the leaders of a stage wait for room, which they need for the pods of that stage too."""
        waiting = self.core.machine.queue.waiting
        parents = identities.parents(gang.workload.identity)
        return any(role.followers for key in parents if key in waiting for role in waiting[key].gang.roles)

    def _failed_early(self, gang: tracked_gangs.TrackedGang, now: float) -> bool:
        """Return whether a gang failed by itself before it had run as long as others like it do.

        Those that were deleted count as ended: many users end their work that way.
        """
        known = self.core.known
        there = [known.pod(known.by_uid[uid]) for uid in gang.ranked if uid in known.by_uid]
        pods = [*there, *(member.pod for member in gang.workload.members)]
        failed = any(pod is not None and pod.phase == "Failed" and not pod.deleting for pod in pods)
        if gang.key not in self.core.machine.held or not failed:
            return False
        holding = self.core.machine.held[gang.key]
        expected_s = self.core.machine.runs.expected_s(holding.gang)
        return holding.ran_s(now) < (deadlines.UNKNOWN_S if expected_s is None else expected_s)
