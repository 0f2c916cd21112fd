"""Keeps the reservations of nodes and quota up to date during one scheduling pass."""

from dataclasses import dataclass, field

from scheduler.core.gang import machine_state
from scheduler.core.gang.handlers import gang_starts, notice_periods
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import AHEAD_OF_ALL, Purpose
from scheduler.core.gang.passes import absent_gangs, recovering_gangs
from scheduler.core.gang.queries import exclusions, lending, node_pools
from scheduler.core.gang.reservations import nominal_quotas, reserved_nodes, reserved_quotas
from scheduler.core.model import reasons
from scheduler.core.placement import placements


@dataclass(slots=True, eq=False)
class PassReservations:
    """Updates the reservations during a scheduling pass, and remembers which of them have blocked other gangs.

    Attributes
    ----------
    owners_changed : bool
        Whether the reservations of `nominal_quotas` may be out of date. They are only updated before they are needed.
    blocking_quota_owners : set of str
        The gangs whose quota reservations have blocked other gangs in this pass.
    needs_another_round : bool
        Whether the queue must be walked again, as `refresh_after_round` has found.
    """

    state: machine_state.MachineState
    owners_changed: bool
    left_quota_to: set[str] = field(default_factory=set)
    needs_another_round: bool = False
    _left_to_owners: bool = False
    _lends_more: bool = False
    _decisions: int = -1
    _seen: set[object] = field(default_factory=set)

    def update(self, is_first_round: bool) -> None:
        """Reserve for missing pods, starving gangs and gangs whose pods are being recreated, and reopen the notices."""
        state = self.state
        recovering_gangs.update(state)
        if is_first_round:
            gang_starts.reserve_for_missing_pods(state, state.now)
            reserved_quotas.give_up_overtaken(state)
        before, quota = state.reservations.starving, frozenset(state.reservations.of(Purpose.QUOTA))
        if is_first_round or self._is_new(len(state.queue.waiting), before, quota):
            self._reserve_for_starving()
        notice_periods.reopen(state)
        absent_gangs.update(state)

    def _reserve_for_starving(self) -> None:
        """Reserve quota and nodes for the starving gangs.

        Quota is updated before and after the nodes: a gang gets no nodes if its quota is reserved for another, and
        needs quota once it has nodes.
        """
        state, before = self.state, self.state.reservations.starving
        reserved_quotas.update(state)
        reserved_nodes.update(state, state.now)
        if state.reservations.starving != before:
            reserved_quotas.update(state)

    def _is_new(self, *situation: object) -> bool:
        """Remember a combination of reservations, and return whether this pass sees it for the first time.

        Reservations of nodes, quota and nominal quota affect each other. Reacting to each combination once avoids a
        cycle.
        """
        count = len(self._seen)
        self._seen.add((self.state.decisions, situation))
        return len(self._seen) > count

    def note_start(self, placement: placements.Placement) -> None:
        """Note which reservations a gang's start ends or makes out of date."""
        # Its start ends that reservation, which unblocks gangs that have had their turn.
        for purpose in (Purpose.ABSENT, Purpose.RECOVERY):
            self._lends_more |= placement.gang.name in self.state.reservations.of(purpose)
        if not self.owners_changed and self.state.reservations.of(Purpose.NOMINAL):
            self.owners_changed = nominal_quotas.are_changed_by(self.state, placement)

    def refresh_after_round(self) -> None:
        """Refresh the reservations after a round, and set `needs_another_round`.

        A round is needed if a reservation has ended, or if a gang got its reserved quota but did not fit. That gang
        needs nodes reserved now, because the next pass may be hours away.
        """
        state, before = self.state, self.state.reservations.of(Purpose.QUOTA)
        reserved_quotas.update(state)
        quota = state.reservations.of(Purpose.QUOTA)
        refused = [state.queue.waiting[name] for name in before if name in state.queue.waiting and name not in quota]
        served = self.left_quota_to.difference(quota)
        self.left_quota_to -= served
        self.owners_changed |= quota.keys() != before.keys() and self._is_new(frozenset(quota))
        self._reserve_for_owners()
        lends_more, self._lends_more = self._lends_more, False
        self.needs_another_round = (
            reserved_nodes.release_ended(state)
            or lends_more
            or bool(served)
            or not all(node_pools.reservations_in(state, each) for each in refused)
        )

    def is_blocked_by_quota(self, entry: queues.Waiting) -> bool:
        """Return whether a gang exceeds its tenant's limits or needs reserved quota, and record that.

        An exceeded limit is reported only once.
        """
        ledger = self.state.ledger
        if ledger.is_within_limits(entry.gang):
            return self.block_if_quota_is_reserved(entry)
        refused = ledger.refusal(entry.gang) if entry.reported_reason is not reasons.Reason.QUOTA else None
        if refused is not None:
            self.state.report_refusal(entry, refused)
        return True

    def block_if_quota_is_reserved(self, entry: queues.Waiting) -> bool:
        """Return whether the quota that a gang needs is reserved for a starving gang or an owner, and record for whom."""
        self._update_reserved_quota(entry)
        reserved = exclusions.quota_against(self.state, entry) if self.state.ledger.quotas else None
        if reserved is not None and reserved.purpose is Purpose.NOMINAL:
            self._left_to_owners = True
        elif reserved is not None and reserved.purpose is Purpose.QUOTA:
            self.left_quota_to.add(reserved.owner.name)
        return reserved is not None

    def unchecked_keys(self, tenant: str) -> list[queues.Key]:
        """Return the queue keys of the quota reservations that could block a tenant's gangs, and have blocked none yet."""
        reserved, ledger = self.state.reservations, self.state.ledger
        keys = [
            each.key for each in reserved.quota_concerning(tenant, ledger) if each.owner.name not in self.left_quota_to
        ]
        for_owners = not self._left_to_owners and any(each.load for each in reserved.of(Purpose.NOMINAL).values())
        return [*keys, AHEAD_OF_ALL] if for_owners else keys

    def are_current(self) -> bool:
        """Return whether no decision has made the quota reservations out of date; see `_refresh_quota_reservations`."""
        return not self.state.ledger.quotas or (self._decisions == self.state.decisions and not self.owners_changed)

    def _update_reserved_quota(self, entry: queues.Waiting) -> None:
        """Bring up to date the reservations of quota that can concern a gang."""
        state = self.state
        if not state.ledger.quotas:
            return
        if self._decisions != state.decisions:
            self._decisions = state.decisions
            if not state.reservations.of(Purpose.QUOTA).keys() <= state.queue.waiting.keys():
                reserved_quotas.update(state)
        if self.owners_changed and lending.may_borrow(state, entry.gang):
            self._reserve_for_owners()

    def _reserve_for_owners(self) -> None:
        """Update what is withheld from borrowers, and note whether a borrower that was blocked should be tried again."""
        state, before = self.state, self.state.reservations.of(Purpose.NOMINAL)
        if self.owners_changed and state.ledger.quotas:
            self.owners_changed = False
            self._lends_more |= nominal_quotas.update(state)
            self._lends_more |= self._left_to_owners and before != state.reservations.of(Purpose.NOMINAL)
