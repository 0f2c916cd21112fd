"""Keeps the reservations of nodes and quota up to date during one scheduling pass."""

from dataclasses import dataclass, field

from scheduler.core.gang import machine_state
from scheduler.core.gang.handlers import gang_starts, notice_periods
from scheduler.core.gang.parts import queues
from scheduler.core.gang.parts.reserved_capacity import AHEAD_OF_ALL, Purpose
from scheduler.core.gang.passes import gangs_awaiting_pods, recovering_gangs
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
        Whether the queue must be walked again, as `refresh_and_flag_another_round` has found.
    """

    state: machine_state.MachineState
    owners_changed: bool
    blocking_quota_owners: set[str] = field(default_factory=set)
    needs_another_round: bool = False
    _has_blocked_borrower: bool = False
    _has_released_capacity: bool = False
    _refreshed_at_decision: int = -1
    _seen_situations: set[object] = field(default_factory=set)

    def refresh_before_round(self, is_first_round: bool) -> None:
        """Update the reservations before a round, which is one walk through the queue.

        They are for missing pods, starving gangs and gangs whose pods are being recreated. Preemptions that were
        postponed by a notice of eviction are reset, so that they are tried again.
        """
        state = self.state
        recovering_gangs.update_node_reservations(state)
        if is_first_round:
            gang_starts.reserve_for_missing_pods(state, state.now)
            reserved_quotas.abandon_repeatedly_overtaken_reservations(state)
        before, quota = state.reservations.of_starving_gangs, frozenset(state.reservations.with_purpose(Purpose.QUOTA))
        if is_first_round or self._record_reservation_combination_if_new(len(state.queue.waiting), before, quota):
            self._reserve_for_starving_gangs()
        notice_periods.reset_postponed_preemptions_for_pass(state)
        gangs_awaiting_pods.update_node_reservations(state)

    def _reserve_for_starving_gangs(self) -> None:
        """Reserve quota and nodes for the starving gangs.

        Quota is updated before and after the nodes: a gang gets no nodes if its quota is reserved for another, and
        needs quota once it has nodes.
        """
        state, before = self.state, self.state.reservations.of_starving_gangs
        reserved_quotas.refresh_quota_reservations(state)
        reserved_nodes.refresh_starving_gang_reservations(state, state.now)
        if state.reservations.of_starving_gangs != before:
            reserved_quotas.refresh_quota_reservations(state)

    def _record_reservation_combination_if_new(self, *situation: object) -> bool:
        """Remember a combination of reservations, and return whether this pass sees it for the first time.

        Reservations of nodes, quota and nominal quota affect each other. Reacting to each combination once avoids a
        cycle.
        """
        count = len(self._seen_situations)
        self._seen_situations.add((self.state.decision_count, situation))
        return len(self._seen_situations) > count

    def mark_outdated_by_gang_start(self, placement: placements.Placement) -> None:
        """Note which reservations a gang's start ends or makes out of date."""
        # Its start ends that reservation, which unblocks gangs that have had their turn.
        for purpose in (Purpose.ABSENT, Purpose.RECOVERY):
            self._has_released_capacity |= placement.gang.name in self.state.reservations.with_purpose(purpose)
        if not self.owners_changed and self.state.reservations.with_purpose(Purpose.NOMINAL):
            self.owners_changed = nominal_quotas.could_placement_change_reservations(self.state, placement)

    def refresh_and_flag_another_round(self) -> None:
        """Refresh the reservations after a round, and set `needs_another_round`.

        A round is needed if a reservation has ended, or if a gang got its reserved quota but did not fit. That gang
        needs nodes reserved now, because the next pass may be hours away.
        """
        state, before = self.state, self.state.reservations.with_purpose(Purpose.QUOTA)
        reserved_quotas.refresh_quota_reservations(state)
        quota = state.reservations.with_purpose(Purpose.QUOTA)
        refused = [state.queue.waiting[name] for name in before if name in state.queue.waiting and name not in quota]
        served = self.blocking_quota_owners.difference(quota)
        self.blocking_quota_owners -= served
        self.owners_changed |= quota.keys() != before.keys() and self._record_reservation_combination_if_new(
            frozenset(quota)
        )
        self._refresh_nominal_quota_reservations()
        lends_more, self._has_released_capacity = self._has_released_capacity, False
        self.needs_another_round = (
            reserved_nodes.release_obsolete_reservations(state)
            or lends_more
            or bool(served)
            or not all(node_pools.starving_reservations_on_usable_nodes(state, each) for each in refused)
        )

    def block_if_lacking_quota(self, entry: queues.QueueEntry) -> bool:
        """Return whether a gang exceeds its tenant's limits or needs reserved quota, and record that.

        An exceeded limit is reported only once.
        """
        ledger = self.state.ledger
        if ledger.is_within_tenant_limits(entry.gang):
            return self.block_if_quota_is_reserved(entry)
        refused = ledger.find_quota_rejection(entry.gang) if entry.reported_reason is not reasons.Reason.QUOTA else None
        if refused is not None:
            self.state.report_wait_reason_if_changed(entry, refused)
        return True

    def block_if_quota_is_reserved(self, entry: queues.QueueEntry) -> bool:
        """Return whether the quota that a gang needs is reserved for another gang, and record for whom.

        That is a starving gang, or one that waits within its tenant's nominal quota.
        """
        self._refresh_quota_reservations(entry)
        reserved = exclusions.find_blocking_quota_reservation(self.state, entry) if self.state.ledger.quotas else None
        if reserved is not None and reserved.purpose is Purpose.NOMINAL:
            self._has_blocked_borrower = True
        elif reserved is not None and reserved.purpose is Purpose.QUOTA:
            self.blocking_quota_owners.add(reserved.owner.name)
        return reserved is not None

    def keys_of_possibly_blocking_reservations(self, tenant: str) -> list[queues.Key]:
        """Return the queue keys of the quota reservations that could block a tenant's gangs, and have blocked none yet.

        `AHEAD_OF_ALL` stands for the reservations of nominal quota, until one of those has blocked a borrower.
        """
        reserved, ledger = self.state.reservations, self.state.ledger
        keys = [
            each.key
            for each in reserved.quota_reservations_affecting_tenant(tenant, ledger)
            if each.owner.name not in self.blocking_quota_owners
        ]
        for_owners = not self._has_blocked_borrower and any(
            each.load for each in reserved.with_purpose(Purpose.NOMINAL).values()
        )
        return [*keys, AHEAD_OF_ALL] if for_owners else keys

    def are_up_to_date(self) -> bool:
        """Return whether no decision has made the quota reservations out of date; see `_refresh_quota_reservations`."""
        return not self.state.ledger.quotas or (
            self._refreshed_at_decision == self.state.decision_count and not self.owners_changed
        )

    def _refresh_quota_reservations(self, entry: queues.QueueEntry) -> None:
        """Bring up to date the reservations of quota that can concern a gang."""
        state = self.state
        if not state.ledger.quotas:
            return
        if self._refreshed_at_decision != state.decision_count:
            self._refreshed_at_decision = state.decision_count
            if not state.reservations.with_purpose(Purpose.QUOTA).keys() <= state.queue.waiting.keys():
                reserved_quotas.refresh_quota_reservations(state)
        if self.owners_changed and lending.may_need_to_borrow(state, entry.gang):
            self._refresh_nominal_quota_reservations()

    def _refresh_nominal_quota_reservations(self) -> None:
        """Update what is withheld from borrowers, and note whether a borrower that was blocked should be tried again."""
        state, before = self.state, self.state.reservations.with_purpose(Purpose.NOMINAL)
        if self.owners_changed and state.ledger.quotas:
            self.owners_changed = False
            self._has_released_capacity |= nominal_quotas.refresh_reservations(state)
            self._has_released_capacity |= self._has_blocked_borrower and before != state.reservations.with_purpose(
                Purpose.NOMINAL
            )
