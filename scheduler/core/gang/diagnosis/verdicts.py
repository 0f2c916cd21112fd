"""Checks quota and capacity together, to give users the reason for a wait and its remedies.

The decision machine stops at the first limit that a gang exceeds, and the life cycle acts on that rejection. Only
reports use a `Verdict`.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from scheduler.core.gang import decision_machine, effects
from scheduler.core.gang.constraints import separate_roles
from scheduler.core.gang.diagnosis import blockers, diagnoses, preemptible_gangs, probes
from scheduler.core.gang.parts import holdings
from scheduler.core.gang.preemption import rights
from scheduler.core.gang.queries import demands, exclusions, placing, wait_reasons
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import accounts, blocked_gpus, quotas
from scheduler.core.gang.tenants.tenant_trees import ROOT, WHOLE
from scheduler.core.model import causes, gangs
from scheduler.core.model.causes import Cause
from scheduler.core.model.reasons import Reason, Rejection
from scheduler.core.placement import alternatives
from scheduler.core.snapshot import snapshots

FEW = 8
"""A verdict names a tenant's running gangs only up to this number. With more, every end would rewrite all statuses."""

SHARED = 1000
"""The most verdicts that are cached."""

OF_GPUS = frozenset({Reason.GPUS, Reason.SHAPE, Reason.DOMAIN})

WAIT = Cause("WaitForEnds")


@dataclass(frozen=True, slots=True)
class Verdict:
    """What users are told about a gang that cannot start.

    Attributes
    ----------
    remedies : tuple of Cause
        Alternatives, each of which removes the cause. If empty, the usual remedy of the reason applies.
    further : tuple of Cause
        What else blocks the gang, and where its tenant stands.
    loans : tuple of Grant
        For a gang within its quota that would not even fit if other tenants returned their loans: those loans.
    """

    refusal: Rejection
    remedies: tuple[Cause, ...] = ()
    further: tuple[Cause, ...] = ()
    loans: tuple[snapshots.Grant, ...] = ()


def check(
    machine: decision_machine.MachineView, gang: gangs.Gang, refusal: Rejection, autoscaled: bool = False
) -> Verdict:
    """Return the reason and the remedies to show to users for a waiting, rejected or growing gang.

    `refusal` is the rejection from `diagnoses`.
    """
    if refusal.fact("NotLentBy", "tenants"):
        return _Check(machine, gang, refusal, gang.name in machine.held).of_unlent(refusal)
    if refusal.reason is not Reason.QUOTA:
        waits = machine.ledger.tree.has_tenant_objects and gang.name in machine.queue.waiting
        return _Check(machine, gang, refusal).of_capacity(refusal) if waits else Verdict(refusal)
    is_running = gang.name in machine.held
    new = _new_pods(machine.held[gang.name], gang) if is_running else gang
    if new is not None and (refusal.permanent or not machine.ledger.is_within_limits(new)):
        verdict = _Check(machine, new, refusal, is_running).of_quota(autoscaled)
        told = _with_running_pods(machine, gang, verdict.refusal) if is_running else verdict.refusal
        return replace(verdict, refusal=replace(told, gang=refusal.gang))
    # The same decision went on to preempt, so the state that refused the gang is gone.
    by_parent = (
        refusal.fact("LimitReached", "tenant") not in (None, gang.tenant)
        or refusal.fact("NotLent", "model") is not None
    )
    if by_parent and not machine.ledger.borrows(gang.tenant):
        return Verdict(replace(refusal, reason=Reason.GPUS, nearest=machine.scoring.topology.tree.names[0], causes=()))
    return Verdict(refusal)


@dataclass(slots=True, eq=False)
class Verdicts:
    """Caches the verdicts of equivalent waiting gangs, until capacity or quota usage changes."""

    _version: object = None
    _shared: dict[object, Verdict] = field(default_factory=dict)

    def of(
        self, machine: decision_machine.MachineView, gang: gangs.Gang, refusal: Rejection, autoscaled: bool = False
    ) -> Verdict:
        """Return a gang's reason and remedies for users, reusing an equivalent gang's verdict if possible."""
        entry = machine.queue.waiting.get(gang.name)
        if (
            entry is None
            or not machine.ledger.quotas
            or any(each.is_for(gang) for each in machine.reservations.starving)
        ):
            return check(machine, gang, refusal, autoscaled)
        self.drop_outdated(machine)
        against = exclusions.against(machine, entry.gang, entry.key)
        reserved = tuple((each.owner.name, each.until, each.needed_at <= machine.now) for each in against.reservations)
        key = entry.equals, replace(refusal, gang=""), against.nodes, reserved
        if (verdict := self._shared.get(key)) is None:
            verdict = check(machine, entry.gang, refusal)
            self._shared[key] = replace(verdict, refusal=replace(verdict.refusal, gang=""))
        return replace(verdict, refusal=replace(verdict.refusal, gang=refusal.gang))

    def of_effect(
        self, machine: decision_machine.MachineView, effect: effects.Effect, autoscaled: bool
    ) -> effects.Effect:
        """Return a wait or reject effect with its quota rejection replaced by the reason that users are shown.

        Any other effect is returned unchanged.
        """
        if isinstance(effect, effects.Wait | effects.Reject) and effect.rejection.reason is Reason.QUOTA:
            return replace(effect, rejection=self.of(machine, effect.gang, effect.rejection, autoscaled).refusal)
        return effect

    def drop_outdated(self, machine: decision_machine.MachineView) -> None:
        """Clear the cache if capacity or quota usage has changed, if the cache is full, or if no gang is waiting."""
        use = machine.ledger.tree, machine.ledger.use.of(ROOT), len(machine.records.hidden)
        version = machine.snapshot.version, machine.decisions, id(machine.scoring), len(machine.foreign.ending), use
        if version != self._version or len(self._shared) >= SHARED or not machine.queue.waiting:
            self._version = version
            self._shared.clear()


@dataclass
class _Check:
    """Builds the verdict for one gang, computing facts on demand. If it `grows`, `gang` has only its new pods."""

    machine: decision_machine.MachineView
    gang: gangs.Gang
    refusal: Rejection
    grows: bool = False

    def of_quota(self, autoscaled: bool) -> Verdict:
        """Return the reason and the remedies for a gang that was rejected for quota."""
        machine, refusal = self.machine, self.refusal
        stated = next((each for each in refusal.causes if each.reason in ("NotLent", "LimitReached")), None)
        at_limit = bool(self._limits) or (self.gang.guaranteed and self._excess.node == self.gang.tenant)
        is_own = stated is None or (at_limit and not self._is_within)
        # Where nodes come on demand, the tenant's limit is what keeps them away.
        may_grow = autoscaled or not machine.scoring.topology.gpus.any()
        if refusal.permanent and not (is_own and may_grow) and (never := machine.permanent_rejection(self.gang)):
            return Verdict(diagnoses.of_rejection(machine, self.gang, never), further=self._limits)
        if stated is None or is_own:
            return self._over_limit(stated)
        if not refusal.permanent and self._shortage is not None:
            verdict = self.of_capacity(self._shortage)
            return replace(verdict, further=verdict.further + self._limits)
        return self._beside_free_gpus(stated)

    def of_capacity(self, shortage: Rejection) -> Verdict:
        """Return the verdict for a shortage of GPUs, adding why the tenant's quota does not get the gang those GPUs.

        For example, the gang has to borrow, or other tenants are borrowing its quota.
        """
        gang, ledger = self.gang, self.machine.ledger
        if shortage.reason not in OF_GPUS or shortage.ends_soon or self.grows or gang.tenant not in ledger.quotas:
            return Verdict(shortage)
        if not ledger.entitled(gang):
            return Verdict(shortage, further=tuple(self._must_borrow()))
        loans = self._loans()
        if not (reclaimable := self._enough_to_reclaim(loans)):
            grants = tuple(grant for each in loans for grant in each.grants)
            return Verdict(shortage, further=tuple(self._others_in_the_way(loans)), loans=grants)
        lent = Cause.of("QuotaLent", tenant=gang.tenant, borrowers=_tenants(loans))
        return Verdict(shortage, (WAIT, *self._reclaim(reclaimable)), (lent,))

    def of_unlent(self, refusal: Rejection) -> Verdict:
        """Add the remedies for a gang that lacks only GPUs which other tenants do not lend."""
        lend = Cause.of("Lend", tenants=refusal.fact("NotLentBy", "tenants"))
        if refusal.permanent:
            return Verdict(refusal, (*self._request_less(), lend))
        standing = self.of_capacity(replace(refusal, reason=Reason.GPUS))
        return Verdict(refusal, (*(standing.remedies or (WAIT,)), lend), standing.further)

    def _over_limit(self, stated: Cause | None) -> Verdict:
        """Return the verdict on a gang that exceeds the limit of its tenant, or of an ancestor."""
        refusal, further = self.refusal, self._limits
        more = Cause("RaiseQuota")
        if stated is not None and further and not self.gang.guaranteed:
            refusal, more, further = refusal.replacing(stated, further[0]), _raised(further[0]), further[1:]
        elif stated is None:
            further = ()
        if refusal.permanent:
            return Verdict(refusal, (*self._request_less(), more), further)
        if (too_few := self._too_few_nodes()) is not None:  # No quota is reserved for such a gang.
            refusal = refusal.without(causes.QUOTA_RESERVED).followed_by(Cause("QuotaAndNodes"), *too_few.causes)
        elif not self.grows and self._shortage is not None:
            further += (Cause("QuotaAndCapacity"),)
        if (wait := self._wait()) == WAIT and self._own_gangs and refusal.fact("OverLimit", "child") == "":
            limit = self._limits[0]
            refusal = refusal.replacing(limit, limit, Cause.of("HeldBy", gangs=self._own_gangs))
        borrow = (Cause("AllowBorrowing"),) if refusal.fact("CannotRestart", "tenant") else ()
        return Verdict(refusal, (wait, *self._less_cpu_or_memory(), *borrow, more), further)

    def _beside_free_gpus(self, stated: Cause) -> Verdict:
        """Return the verdict on a gang that fits on the nodes, but not under a limit that it shares with other tenants."""
        refusal, tenant, model = self.refusal, self.gang.tenant, self._excess.model
        if self._is_within:
            reason = Reason.TOO_LARGE if refusal.permanent else Reason.GPUS
            refusal = replace(refusal, reason=reason, nearest=self.machine.scoring.topology.tree.names[0])
        first = self._request_less() if refusal.permanent else (WAIT, *self._less_cpu_or_memory())
        if self._limits:
            limit, *further = self._limits
            shared = Cause.of("SharedLimit", tenant=tenant, causes=(limit,))
            return Verdict(refusal.replacing(stated, shared), (*first, _raised(limit)), tuple(further))
        if not self._lenders:
            return Verdict(refusal)
        left = max(0, self._need - self._excess.milli)
        unlent = Cause.of(
            "NotLentBy", tenants=self._lenders, model=model, need=self._need, left=left, ever=refusal.permanent
        )
        return self.of_unlent(refusal.replacing(stated, unlent))

    # Quota.

    @cached_property
    def _ledger(self) -> quotas.Ledger:
        return self.machine.ledger.idle() if self.refusal.permanent else self.machine.ledger

    @cached_property
    def _need(self) -> int:
        return self._ledger.least(self.gang)

    @cached_property
    def _excess(self) -> accounts.Excess:
        return self._ledger.excess(self.gang)

    @cached_property
    def _is_within(self) -> bool:
        return self._ledger.is_within_unused(self.gang)

    @cached_property
    def _limits(self) -> tuple[Cause, ...]:
        """The limits of Tenant objects that the gang exceeds, the lowest first."""
        tree, found = self._ledger.tree, list[Cause]()
        for tenant in (name for name in tree[self.gang.tenant].path if tree[name].is_object):
            for model in dict.fromkeys((self._excess.model, ANY)):
                used, most = self._ledger.use.of(tenant, model), tree[tenant].limit(model).ceiling
                if model in tree[tenant].stated and used + self._need > most:
                    child = "" if tenant == self.gang.tenant else self.gang.tenant
                    found.append(
                        Cause.of(
                            "OverLimit", tenant=tenant, child=child, model=model, used=used, most=most, need=self._need
                        )
                    )
        return tuple(found)

    @cached_property
    def _lenders(self) -> tuple[str, ...]:
        """The other tenants whose unlent quota counts against an exceeded limit."""
        use, tenant = self._ledger.use, self.gang.tenant
        return use.withholders(tenant, self._excess.model, use.highest_near(tenant, self._need))

    @cached_property
    def _own_gangs(self) -> tuple[str, ...]:
        """The tenant's running gangs with GPUs, the largest first, or none if there are more than `FEW`."""
        found = list[tuple[int, str]]()
        for each in self.machine.held:
            if each.gang.tenant == self.gang.tenant and (milli := quotas.gpu_milli(each.counted())):
                found.append((-milli, each.gang.name))
                if len(found) > FEW:
                    return ()
        return tuple(name for _, name in sorted(found))

    def _must_borrow(self) -> Iterator[Cause]:
        """Yield a cause if the gang and its tenant's current usage together exceed the nominal quota."""
        tenant, ledger = self.gang.tenant, self._ledger
        used, nominal = ledger.use.of(tenant), ledger.tree[tenant].limit().nominal
        if used + self._need > nominal:
            yield Cause.of(
                "MustBorrow", tenant=tenant, used=used, nominal=nominal, need=self._need, gangs=self._own_gangs
            )

    def _loans(self) -> list[blockers.Holder]:
        """Return the running gangs of other tenants that are borrowing.

        Neither their own tenant's quota covers them, nor that of an ancestor which this gang's tenant does not share.
        """
        machine, ledger = self.machine, self._ledger
        borrowers = {name for name in ledger.used if name != self.gang.tenant and ledger.borrows(name)}
        if not borrowers:
            return []
        cover = preemptible_gangs.rights_of(machine, self.gang).cover
        loans = (each for each in machine.held if each.gang.tenant in borrowers and not cover.pods(each.gang))
        return [
            blockers.Holder(each.counted(), each.placement.grants)
            for each in loans
            if ledger.is_borrowed(each.gang, self.gang.tenant)
        ]

    def _enough_to_reclaim(self, loans: Sequence[blockers.Holder]) -> Sequence[blockers.Holder]:
        """Return running gangs whose preemption would let the gang fit, or none.

        These are the borrowing gangs in `loans`, and if necessary covered jobs that may be preempted in exchange for
        them.
        """
        machine = self.machine
        if not loans or blockers.Check(machine, self.gang).without(loans):
            return loans
        own = preemptible_gangs.rights_of(machine, self.gang)
        covered = {each.gang.name for each, right in own.every() if right.ground is rights.Ground.EXCHANGE}
        among = covered.union(each.gang.name for each in loans)
        if not covered or (found := blockers.find(machine, self.gang, among)) is None:
            return ()
        victims = [own.context.running(each.gang) for each in found.holders]
        return () if own.exchanges.overdrawn(victims, covered) else found.holders

    def _others_in_the_way(self, loans: Iterable[blockers.Holder]) -> Iterator[Cause]:
        """Yield a cause if a gang within its quota would fit without the gangs of other tenants."""
        tenant = self.gang.tenant
        others = [
            blockers.Holder(each.counted(), each.placement.grants)
            for each in self.machine.held
            if each.gang.tenant != tenant
        ]
        if (
            others
            and self._ledger.is_within_unused(self.gang)
            and blockers.Check(self.machine, self.gang).without(others)
        ):
            yield self._blocked_by_requests() or Cause.of("CoveredInTheWay", tenant=tenant, borrowers=_tenants(loans))

    def _blocked_by_requests(self) -> Cause | None:
        """Return a cause if the gang needs GPUs that others block with CPU or memory, beyond their quotas."""
        machine, fleet = self.machine, self.machine.scoring.topology
        uncharged, holders = Counter[str](), dict[str, blockers.Holder]()
        resources = defaultdict[str, set[str]](set)
        for each in (each for each in machine.held if each.gang.tenant != self.gang.tenant):
            for (_, role, _), grant in zip(each.gang.ranks(), each.placement.grants, strict=False):
                found = blocked_gpus.where_it_runs(role.request, fleet, grant.node)
                if found and (more := found.milli - quotas.pods_milli(1, role.request)) > 0:
                    uncharged[each.gang.tenant] += more
                    resources[each.gang.tenant].add(found.resource)
                    holders[each.gang.name] = blockers.Holder(each.counted(), each.placement.grants)
        use = machine.ledger.use
        over = sorted(name for name, more in uncharged.items() if use.of(name) + more > use.tree[name].limit().nominal)
        theirs = [each for each in holders.values() if each.gang.tenant in over]
        if not (theirs and blockers.Check(machine, self.gang).without(theirs)):
            return None
        return Cause.of(
            "BlockedByRequests",
            tenants=tuple(over),
            resources=tuple(sorted(set[str]().union(*(resources[name] for name in over)))),
            is_charged=machine.config.charge_blocked_gpus,
        )

    # Capacity.

    @cached_property
    def _shortage(self) -> Rejection | None:
        """Why the gang does not fit on the nodes now, whatever the quotas."""
        machine, entry = self.machine, self.machine.queue.waiting.get(self.gang.name)
        if entry is None:
            asked = placing.restricted_request(machine, self.gang)
            answer = separate_roles.place(placing.search_for(machine, self.gang), asked, machine.held)
            return replace(answer, permanent=False) if isinstance(answer, Rejection) else None
        answer = placing.place(machine, demands.of_waiting(entry))
        if not isinstance(answer, Rejection):
            return None
        return diagnoses.diagnose(machine, wait_reasons.detailed(machine, entry, answer))

    def _too_few_nodes(self) -> Rejection | None:
        """Return the shortage that remains when the nodes that a waiting gang may use are idle."""
        probe = probes.Probe(self.machine, self.gang, self.machine.queue.waiting.get(self.gang.name))
        if probe.entry is None or alternatives.exist(probe.asked):
            return None
        answer = probe.refuse(probe.asked, probe.idle)
        return None if answer.reason is Reason.SEARCH_LIMIT else answer

    # Remedies.

    def _wait(self) -> Cause:
        """Return the remedy of waiting. If the tenant has few running jobs, name those whose end would suffice."""
        found = blockers.find(self.machine, self.gang, self._own_gangs) if self._own_gangs and not self.grows else None
        if found is None or any(each.gang.serves for each in found.holders):
            return WAIT
        return Cause.of("WaitForGangs", gangs=tuple(sorted(found.names)))

    def _request_less(self) -> tuple[Cause, ...]:
        """Return the remedy of requesting less CPU or memory if that helps, or else that of requesting fewer GPUs."""
        fewer_gpus = (Cause("RequestLess"),) if self._need > self.refusal.missing * WHOLE else ()
        return self._less_cpu_or_memory() or fewer_gpus

    def _less_cpu_or_memory(self) -> tuple[Cause, ...]:
        """Return the remedy of requesting less CPU or memory, if only the GPUs that those block exceed the quota."""
        fleet, plain = self.machine.scoring.topology, blocked_gpus.charged(self.gang, None)
        if plain is not self.gang and not self._ledger.allows(self.gang) and self._ledger.allows(plain):
            pods = (pod for role in self.gang.roles for pod in (role.request, *role.request.alternatives))
            if resources := {found.resource for pod in pods if (found := blocked_gpus.of(pod, fleet))}:
                return (Cause.of("RequestLessOf", resources=tuple(sorted(resources))),)
        return ()

    def _reclaim(self, loans: Iterable[blockers.Holder]) -> Iterator[Cause]:
        """Yield the remedy of enabling preemption, if it is off and evicting the borrowers would let the gang fit."""
        if self.gang.preempts and not self.machine.config.preempt:
            able = preemptible_gangs.names(self.machine, self.gang)
            if blockers.Check(self.machine, self.gang).without([each for each in loans if each.gang.name in able]):
                yield Cause("EnablePreemption")


def _tenants(holders: Iterable[blockers.Holder]) -> tuple[str, ...]:
    return tuple(sorted({each.gang.tenant for each in holders}))


def _raised(limit: Cause) -> Cause:
    """Return the remedy of raising the limit that an `OverLimit` cause names, by the number of GPUs that are missing."""
    milli = limit.fact("used") + limit.fact("need") - limit.fact("most")
    return Cause.of("RaiseLimit", tenant=limit.fact("tenant"), model=limit.fact("model"), gpus=-(-milli // WHOLE))


def _with_running_pods(machine: decision_machine.MachineView, gang: gangs.Gang, of_new: Rejection) -> Rejection:
    """Count a growing gang's running pods too, if its new ones alone are too many for the empty cluster."""
    whole = machine.permanent_rejection(replace(gang, min_member=0)) if of_new.reason is Reason.TOO_LARGE else None
    return replace(of_new, missing=whole.missing) if whole and whole.resource == of_new.resource else of_new


def _new_pods(holding: holdings.Holding, gang: gangs.Gang) -> gangs.Gang | None:
    """Return the pods of a running gang that are not charged yet, as a gang of their own."""
    counts = Counter({role.name: role.count for role in gang.roles})
    counts -= Counter({role.name: role.count for role in holding.counted().roles})
    roles = tuple(gangs.Role(role.name, counts[role.name], role.request) for role in gang.roles if counts[role.name])
    return gangs.Gang(f"{gang.name}+", roles, gang.tenant, guaranteed=gang.guaranteed) if roles else None
