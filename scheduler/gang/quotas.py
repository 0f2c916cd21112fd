"""Tenants' quotas: what is theirs, what they may borrow, who has to give back.

A gang counts with the pods that hold devices. It may start when its minimum is allowed, with as many pods as are.
"""

import bisect
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from scheduler.gang import queue_config
from scheduler.model import devices, gangs, plugin_resources, reasons, requests
from scheduler.model.causes import Cause
from scheduler.model.machine_models import gpu_models
from scheduler.placement.feasibility import refusals

WHOLE = devices.WHOLE_GPU_MILLI


def gpu_milli(gang: gangs.Gang) -> int:
    """Return what a gang counts against its quota: of alternatives the largest, and MIG partitions as parts of GPUs."""
    return sum(map(_milli, gang.roles))


def _milli(role: gangs.Role) -> int:
    if not role.request.alternatives:  # the usual case, asked for every waiting gang in every pass
        return _of(role.count, role.request)
    return max(_of(role.count, pod) for pod in (role.request, *role.request.alternatives))


def _of(count: int, pod: requests.PodRequest) -> int:
    if pod.accelerators:
        slices = plugin_resources.accelerators(pod.accelerators)
        gpus = sum(number * plugin_resources.part_of_gpu(resource) for resource, number in slices)
        return int(count * WHOLE * gpus) + _of(count, replace(pod, accelerators=()))
    if not pod.mig:
        return count * pod.total_gpu_milli
    return int(count * pod.gpus * WHOLE * gpu_models.part_of_gpu(pod.mig))


@dataclass(slots=True, eq=False)
class Ledger:
    """What every tenant uses, against what it may.

    Attributes
    ----------
    used : dict of tenant to int
        GPU milli held by reserved and running gangs.
    guaranteed : dict of tenant to int
        The part of `used` that guaranteed gangs hold.
    """

    quotas: dict[str, queue_config.Quota]
    used: dict[str, int] = field(default_factory=dict)
    guaranteed: dict[str, int] = field(default_factory=dict, kw_only=True)

    def copy(self) -> "Ledger":
        """Return a ledger of its own."""
        return Ledger(dict(self.quotas), dict(self.used), guaranteed=dict(self.guaranteed))

    def need(self, gang: gangs.Gang) -> int:
        """Return the GPU milli that all pods of a gang count."""
        return gpu_milli(gang)

    def least(self, gang: gangs.Gang) -> int:
        """Return the GPU milli without which a gang can't start: those of its minimum."""
        elastic = 0 < gang.min_member < gang.size
        return self.need(gangs.first(gang, sum(refusals.smallest(gang))) if elastic else gang)

    def charge(self, gang: gangs.Gang, sign: int) -> None:
        """Add (+1) or take off (-1) what a gang holds."""
        self.used[gang.tenant] = self.used.get(gang.tenant, 0) + sign * self.need(gang)
        if gang.guaranteed:
            self.guaranteed[gang.tenant] = self.guaranteed.get(gang.tenant, 0) + sign * self.need(gang)

    def beyond_guarantee(self, gang: gangs.Gang, need: int | None = None) -> int:
        """Return the GPU milli by which a gang would take the guaranteed ones of its tenant above the nominal quota.

        No eviction helps then, since these gangs do not leave. `need` is what it asks for, by default its minimum.
        """
        if not (gang.guaranteed and self.quotas):
            return 0
        need = self.least(gang) if need is None else need
        after = self.guaranteed.get(gang.tenant, 0) + need
        return max(0, after - self._quota(gang.tenant).nominal * WHOLE) if need > 0 else 0

    def startable(self, gang: gangs.Gang, own: bool = False) -> gangs.Gang:
        """Return a gang with as many of its first pods as may start now, at least its minimum.

        Parameters
        ----------
        own : bool
            Pods above the minimum stay within the tenant's nominal quota: others leave for the gang.
        """
        if not self.quotas or gang.minimum == gang.size:
            return gang
        sizes = [size for size in map(sum, refusals.parts(gang)) if size >= gang.minimum]

        def exceeds(size: int) -> bool:
            within = self._is_own if own else self.allows_more
            need = self.need(gangs.first(gang, size))
            return not within(gang.tenant, need) or self.beyond_guarantee(gang, need) > 0

        allowed = bisect.bisect_left(sizes, True, key=exceeds)
        return gang if allowed == len(sizes) else gangs.first(gang, sizes[max(0, allowed - 1)])

    def allows(self, gang: gangs.Gang, had: gangs.Gang | None = None) -> bool:
        """Return whether a gang may start, or may become what is asked of the one that runs.

        Parameters
        ----------
        had : Gang, optional
            What counts already of the one that runs.

        Notes
        -----
        Within the nominal quota always; beyond it up to the borrowing limit, as long as all tenants together stay
        within the sum of the nominal quotas.
        """
        if not self.quotas:
            return True
        need = self._more(gang, had)
        return self.allows_more(gang.tenant, need) and not self.beyond_guarantee(gang, need)

    def allows_more(self, tenant: str, need: int) -> bool:
        """Return whether a tenant may hold so much more."""
        after = self.used.get(tenant, 0) + need
        return self._is_own(tenant, need) or need <= 0 or self._excess(self._quota(tenant), after, need) <= 0

    def _is_own(self, tenant: str, need: int) -> bool:
        """Return whether a tenant that holds so much more stays within its nominal quota."""
        return self.used.get(tenant, 0) + need <= self._quota(tenant).nominal * WHOLE

    def allowed(self, gang: gangs.Gang, most: int) -> int:
        """Return how many gangs like one may start, up to `most`."""
        trial = self.copy()
        for number in range(most):
            if not trial.allows(gang):
                return number
            trial.charge(gang, +1)
        return most

    def refusal(self, gang: gangs.Gang, had: gangs.Gang | None = None) -> reasons.Rejection | None:
        """Say why a gang may not start, or may not grow; None when it may."""
        if self.allows(gang, had):
            return None
        need, quota = self._more(gang, had), self._quota(gang.tenant)
        if self.beyond_guarantee(gang, need):
            return self._unguaranteed(gang, need, permanent=had is None and self.exceeds_own(gang))
        used = self.used.get(gang.tenant, 0)
        ceiling = (quota.nominal + quota.borrow) * WHOLE
        least, whole, most = self.least(gang), self.need(gang), min(ceiling, self._pool())
        permanent = had is None and least > most
        missing = least - most if permanent else self._excess(quota, used + need, need)
        if not permanent:  # within its nominal quota a tenant starts whatever the others hold
            missing = min(missing, used + need - quota.nominal * WHOLE)
        minimum = gang.minimum if had is None and least < whole else 0
        causes = [
            Cause.of("QuotaUsed", used=used, nominal=quota.nominal, borrow=quota.borrow, need=need, minimum=minimum)
        ]
        if used + need <= ceiling:
            exceeds = self._pool() < used + need
            causes.append(Cause.of("NothingToBorrow", gpus=self._pool() // WHOLE) if exceeds else Cause("LendersBusy"))
        return _rejection(gang, missing, permanent, *causes)

    def _unguaranteed(self, gang: gangs.Gang, need: int, permanent: bool) -> reasons.Rejection:
        """Return the refusal of a guaranteed gang that would have to borrow."""
        nominal, held = self._quota(gang.tenant).nominal, self.guaranteed.get(gang.tenant, 0)
        missing = need - nominal * WHOLE if permanent else self.beyond_guarantee(gang, need)
        return _rejection(gang, missing, permanent, Cause.of("Guaranteed", used=held, nominal=nominal, need=need))

    def _more(self, gang: gangs.Gang, had: gangs.Gang | None) -> int:
        """Return the GPU milli that a gang needs to start, or beyond what it has already."""
        return self.least(gang) if had is None else self.need(gang) - self.need(had)

    def _quota(self, tenant: str) -> queue_config.Quota:
        return self.quotas.get(tenant) or queue_config.Quota(tenant, 0)

    def _pool(self) -> int:
        """Return the GPU milli that all tenants together may hold."""
        return sum(quota.nominal for quota in self.quotas.values()) * WHOLE

    def _excess(self, quota: queue_config.Quota, after: int, need: int) -> int:
        """Return by how much a tenant that then holds `after` exceeds its ceiling, or all tenants the pool."""
        ceiling = (quota.nominal + quota.borrow) * WHOLE
        return max(after - ceiling, sum(self.used.values()) + need - self._pool())

    def entitled(self, gang: gangs.Gang) -> bool:
        """Return whether the gang can start within its tenant's nominal quota, so that it may reclaim."""
        return gang.tenant in self.quotas and self._is_own(gang.tenant, self.least(gang))

    def lacking(self, gang: gangs.Gang, own: bool) -> int:
        """Return the GPU milli that its tenant has to give back before a gang may start; with `own` without borrowing."""
        need, quota = self.least(gang), self._quota(gang.tenant)
        after = self.used.get(gang.tenant, 0) + need
        beyond = after - quota.nominal * WHOLE
        return max(0, beyond if own else min(beyond, self._excess(quota, after, need)))

    def borrows(self, tenant: str) -> bool:
        """Return whether a tenant holds more than is its own."""
        return not self._is_own(tenant, 0)

    def reaches(self, gang: gangs.Gang) -> bool:
        """Return whether a gang could start if its tenant held nothing, and the others no more than is theirs."""
        trial = self.copy()
        trial.used = {tenant: min(used, self._quota(tenant).nominal * WHOLE) for tenant, used in self.used.items()}
        trial.used[gang.tenant] = 0
        return trial.allows(gang)

    def uses_up(self, gang: gangs.Gang, other: gangs.Gang) -> bool:
        """Return whether a gang that starts takes quota without which another one can't start.

        What the tenant of the other gang holds by now will get free for that one, if not for its own later gangs.
        """
        same = gang.tenant == other.tenant
        if not self.least(gang) or (not same and self.entitled(gang)):
            return False
        trial = self.copy()
        if not same:
            trial.used[other.tenant] = 0
        trial.charge(self.startable(gang), +1)
        return not trial.allows(other)

    def exceeds_own(self, gang: gangs.Gang) -> bool:
        """Return whether a gang has to borrow even where its tenant holds nothing else."""
        return self.least(gang) > self._quota(gang.tenant).nominal * WHOLE

    def borrowed(self, running: Iterable[gangs.Gang]) -> list[gangs.Gang]:
        """Return the gangs with which tenants exceed their nominal quota, newest first.

        Parameters
        ----------
        running : iterable of Gang
            With the pods that count, newest first. A tenant's gangs are listed as long as what is left without those
            listed exceeds its quota.
        """
        left = dict(self.used)
        borrowers = []
        for gang in running:
            quota = self._quota(gang.tenant)
            if left.get(gang.tenant, 0) > quota.nominal * WHOLE:
                left[gang.tenant] -= self.need(gang)
                borrowers.append(gang)
        return borrowers


def _rejection(gang: gangs.Gang, missing_milli: int, permanent: bool, *causes: Cause) -> reasons.Rejection:
    """Return a refusal by the quota, with what is missing in whole GPUs."""
    return reasons.Rejection(
        gang.name,
        reasons.Reason.QUOTA,
        nearest=f"tenant {gang.tenant}",
        missing=-(-missing_milli // WHOLE),
        resource="GPUs",
        permanent=permanent,
        causes=causes,
    )
