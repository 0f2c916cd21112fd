"""Tenants' quotas: what is theirs, what they may borrow, who has to give back.

A gang counts with the pods that hold devices. It may start when its minimum is allowed, with as many pods as are.
Where quotas name GPU models, a role may use each model whose quota could hold all roles that accept it: however the engine
then mixes these models, no limit is exceeded.
"""

import bisect
from collections.abc import Iterable, MutableMapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.gang import queue_config
from scheduler.gang.tenants import accounts, cluster_models, fair_shares, quota_causes, tenant_trees
from scheduler.gang.tenants.specs import ANY
from scheduler.model import devices, gangs, plugin_resources, reasons, requests
from scheduler.model.causes import Cause
from scheduler.model.machine_models import gpu_models
from scheduler.placement.feasibility import refusals

WHOLE = devices.WHOLE_GPU_MILLI

NO_USE = accounts.Accounts(tenant_trees.Tree())
"""Of a ledger without quotas, which never writes to it."""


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
    quotas : dict of tenant to Quota
        Of all models together; empty where nothing is limited. Without a `tree`, the tree is made of these.
    used : dict of tenant to int
        GPU milli held by reserved and running gangs.
    guaranteed : dict of tenant to int
        The part of `used` that guaranteed gangs hold.
    on_models : dict of gang name to Held
        What running gangs hold of each model; only with Tenant objects.
    """

    quotas: dict[str, queue_config.Quota]
    used: MutableMapping[str, int] = field(default_factory=dict)
    guaranteed: MutableMapping[str, int] = field(default_factory=dict, kw_only=True)
    use: accounts.Accounts = field(default=NO_USE, kw_only=True)
    shares: fair_shares.Shares = field(default_factory=fair_shares.Shares, kw_only=True)
    on_models: dict[str, cluster_models.Held] = field(default_factory=dict, kw_only=True)

    def __post_init__(self) -> None:
        if self.use is NO_USE and self.quotas:
            self.use = accounts.Accounts(tenant_trees.resolve(self.quotas.values()))
            for tenant, milli in self.used.items():
                self.use.add(tenant, ANY, milli)
        if self.quotas:
            self.used = accounts.ByTenant(self.use, self.used)

    @property
    def tree(self) -> tenant_trees.Tree:
        """Return the tree of tenants."""
        return self.use.tree

    def copy(self) -> "Ledger":
        """Return a ledger of its own."""
        used, guaranteed, on_models = dict(self.used), dict(self.guaranteed), dict(self.on_models)
        use, shares = self.use.copy(), self.shares.copy()
        return Ledger(self.quotas, used, guaranteed=guaranteed, use=use, shares=shares, on_models=on_models)

    def trial(self) -> "Ledger":
        """Return a ledger for `charge` alone, at no cost; it is valid until this one changes."""
        used, guaranteed, use = accounts.Overlay({}, self.used), accounts.Overlay({}, self.guaranteed), self.use.trial()
        return Ledger(self.quotas, used, guaranteed=guaranteed, use=use, shares=self.shares, on_models=self.on_models)

    def idle(self) -> "Ledger":
        """Return a ledger of the same tenants in which nothing runs."""
        return Ledger(self.quotas, use=accounts.Accounts(self.tree))

    # What gangs count.

    def need(self, gang: gangs.Gang) -> int:
        """Return the GPU milli that all pods of a gang count."""
        return gpu_milli(gang)

    def least(self, gang: gangs.Gang) -> int:
        """Return the GPU milli without which a gang can't start: those of its minimum."""
        return self.need(minimum(gang))

    def on_model(self, gang: gangs.Gang, model: str) -> int:
        """Return what some pods of a running gang count for one model, or for `ANY`."""
        return dict(self._held(gang)).get(model, 0) if model else self.need(gang)

    def _held(self, gang: gangs.Gang) -> list[tuple[str, int]]:
        return _divided(self.need(gang), self.on_models.get(gang.name, ()))

    def charge(self, gang: gangs.Gang, sign: int) -> None:
        """Add (+1) or take off (-1) what a gang holds. One that waits counts for the open model that weighs most."""
        held = self.on_models.get(gang.name, ())
        if self.tree.fair and gang.name not in self.on_models:
            weights = self.tree[gang.tenant].gpu_weights
            models = self.models(gang) if self.tree.by_model else self.usable(gang)
            dearest = max(sorted(models), key=weights.__getitem__, default=None)
            held = ((dearest, 1),) if dearest else ()
        self._count(gang, sign, held)

    def book(self, gang: gangs.Gang, sign: int, now: float, held: cluster_models.Held = ()) -> None:
        """Do as `charge` for a gang that does start or end, so that it counts as past use too."""
        self._count(gang, sign, held)
        for name in self.tree[gang.tenant].path if self.tree.fair else ():
            self.shares.update(self.use, name, now)

    def _count(self, gang: gangs.Gang, sign: int, held: cluster_models.Held) -> None:
        need = self.need(gang)
        self.used[gang.tenant] = self.used.get(gang.tenant, 0) + sign * need
        if gang.guaranteed:
            self.guaranteed[gang.tenant] = self.guaranteed.get(gang.tenant, 0) + sign * need
        for model, milli in _divided(need, held) if held else ():
            self.use.add(gang.tenant, model, sign * milli)

    # Who may start, and on which models.

    def usable(self, gang: gangs.Gang) -> frozenset[str]:
        """Return the models that any pod of a gang can get, whatever its quota."""
        return frozenset[str]().union(*(self.tree.models.usable(role.request) for role in gang.roles))

    def _by_role(self, gang: gangs.Gang) -> list[dict[str, int]]:
        """Return for each role with GPUs the models that it may get, each with what all roles need that may get it."""
        roles = [(self.tree.models.usable(role.request), _milli(role)) for role in gang.roles]
        needs = {model: sum(milli for own, milli in roles if model in own) for usable, _ in roles for model in usable}
        return [{model: needs[model] for model in sorted(usable)} for usable, _ in roles if usable]

    def _excess_on(self, gang: gangs.Gang, model: str, need: int) -> accounts.Excess:
        found = self.use.excess(gang.tenant, model, need)
        node = self.tree[gang.tenant]
        if gang.guaranteed and model in node.stated and need > 0:
            beyond = self.use.of(gang.tenant, model) + need - node.limit(model).nominal
            return accounts.Excess(max(beyond, found.milli), gang.tenant, model) if beyond > 0 else found
        return found

    def _nearest(self, gang: gangs.Gang, needs: dict[str, int]) -> accounts.Excess:
        """Return what a role lacks on its best model: one that is open, else one that is its own, else one that can be."""
        idle = accounts.Accounts(self.tree)

        def distance(each: accounts.Excess) -> tuple[bool, bool, int]:
            need = needs[each.model]
            never = idle.excess(gang.tenant, each.model, need).milli > 0
            return never, not self.use.is_own(gang.tenant, each.model, need), each.milli

        found = [self._excess_on(gang, model, need) for model, need in needs.items()]
        return min(found, key=distance) if all(each.milli for each in found) else accounts.NONE

    def excess(self, gang: gangs.Gang, had: gangs.Gang | None = None) -> accounts.Excess:
        """Return the limits that keep a gang from starting, or from growing beyond what it `had`."""
        need = self._more(gang, had)
        found = self.use.excess(gang.tenant, ANY, need)
        if not self.tree.by_model or need <= 0:
            return found
        has = dict(self._held(had)) if had is not None else {}
        for needs in self._by_role(minimum(gang) if had is None else gang):
            own = self._nearest(gang, {model: milli - has.get(model, 0) for model, milli in needs.items()})
            if own.milli and not (found.model and found.milli >= own.milli):
                lowest = max((own, found) if found.milli else (own,), key=lambda each: len(self.tree[each.node].path))
                found = accounts.Excess(max(own.milli, found.milli), lowest.node, own.model)
        return found

    def models(self, gang: gangs.Gang, own: bool = False) -> set[str]:
        """Return the models for which a waiting gang has quota, or else comes nearest to it.

        With `own`, only those within the nominal quota, for each role that has any such.
        """
        found = set[str]()
        for needs in self._by_role(gang):
            able = [model for model, need in needs.items() if not self._excess_on(gang, model, need).milli]
            mine = [model for model in able if own and self.use.is_own(gang.tenant, model, needs[model])]
            found.update(mine or able or [self._nearest(gang, needs).model])
        return found

    def restricted(self, gang: gangs.Gang, own: bool = False) -> gangs.Gang:
        """Return a waiting gang that accepts only its `models`; the same object if that excludes none."""
        return self._only(gang, self.models(gang, own)) if self.tree.by_model else gang

    def restricted_running(self, gang: gangs.Gang, had: gangs.Gang) -> gangs.Gang:
        """Return a running gang whose new pods accept only models for which it has quota, counting what it `had`."""
        has = dict(self._held(had))
        needs = {model: need - has.get(model, 0) for each in self._by_role(gang) for model, need in each.items()}
        return self._only(gang, {model for model in needs if not self._excess_on(gang, model, needs[model]).milli})

    def on_same_models(self, gang: gangs.Gang) -> gangs.Gang:
        """Return a running gang that accepts only the models which it holds, if quotas tell models apart."""
        return self._only(gang, {model for model, _ in self._held(gang)}) if self.tree.by_model else gang

    def _only(self, gang: gangs.Gang, models: set[str]) -> gangs.Gang:
        every = all(self.tree.models.usable(role.request) <= models for role in gang.roles)
        return gang if every else cluster_models.restricted(gang, self.tree.models.in_fleet(models))

    def beyond_guarantee(self, gang: gangs.Gang, need: int | None = None) -> int:
        """Return the GPU milli by which a gang would take the guaranteed ones of its tenant above the nominal quota.

        No eviction helps then, since these gangs do not leave. `need` is what it asks for, by default its minimum.
        The Tenant objects of others do not limit a tenant that has none.
        """
        if not (gang.guaranteed and self.quotas) or (self.tree.fair and gang.tenant not in self.quotas):
            return 0
        need = self.least(gang) if need is None else need
        after = self.guaranteed.get(gang.tenant, 0) + need
        return max(0, after - self._quota(gang.tenant).nominal * WHOLE) if need > 0 else 0

    def startable(self, gang: gangs.Gang, own: bool = False) -> gangs.Gang:
        """Return a gang with as many of its first pods as may start now, at least its minimum, and `restricted`.

        Parameters
        ----------
        own : bool
            Pods above the minimum stay within the tenant's nominal quota: others leave for the gang.
        """
        if not self.quotas or gang.minimum == gang.size:
            return self.restricted(gang, own)
        sizes = [size for size in map(sum, refusals.parts(gang)) if size >= gang.minimum]

        def exceeds(size: int) -> bool:
            part = replace(gangs.first(gang, size), min_member=0)
            return not self.allows(part) or (own and not self._is_own(part))

        allowed = bisect.bisect_left(sizes, True, key=exceeds)
        return self.restricted(gang if allowed == len(sizes) else gangs.first(gang, sizes[max(0, allowed - 1)]), own)

    def allows(self, gang: gangs.Gang, had: gangs.Gang | None = None) -> bool:
        """Return whether a gang may start, or may become what is asked of the one that runs.

        Parameters
        ----------
        had : Gang, optional
            What counts already of the one that runs.

        Notes
        -----
        A tenant of the file may within its nominal quota always; beyond it up to the borrowing limit, as long as all of them
        together stay within the sum of the nominal quotas. A Tenant object may as long as no limit on its path is exceeded.
        """
        if not self.quotas:
            return True
        return not (
            self.excess(gang, had).milli or (gang.guaranteed and self.beyond_guarantee(gang, self._more(gang, had)))
        )

    def allows_more(self, tenant: str, need: int) -> bool:
        """Return whether a tenant may hold so much more, of all models together."""
        return not self.use.excess(tenant, ANY, need).milli if self.quotas else need <= 0

    def allowed(self, gang: gangs.Gang, most: int) -> int:
        """Return how many gangs like one may start, up to `most`."""
        trial = self.trial()
        for number in range(most):
            if not trial.allows(gang):
                return number
            trial.charge(gang, +1)
        return most

    def refusal(self, gang: gangs.Gang, had: gangs.Gang | None = None) -> reasons.Rejection | None:
        """Say why a gang may not start, or may not grow; None when it may."""
        if self.allows(gang, had):
            return None
        need = self._more(gang, had)
        if self.beyond_guarantee(gang, need):
            return self._unguaranteed(gang, need, permanent=had is None and self.exceeds_own(gang))
        idle = self.idle()
        never = idle.excess(gang) if had is None else accounts.NONE
        found = never if never.milli else self.excess(gang, had)
        pods = gang.minimum if had is None and self.least(gang) < self.need(gang) else 0
        causes = quota_causes.of(self.use, gang.tenant, found, need, pods)
        return _rejection(gang, found.milli, never.milli > 0, *causes)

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

    # What is a tenant's own, and what it borrows.

    def _is_own(self, gang: gangs.Gang) -> bool:
        """Return whether all pods of a gang are within its tenant's nominal quota."""
        use, tenant = self.use, gang.tenant
        if not self.tree.by_model:
            return use.is_own(tenant, ANY, self.need(gang))
        by_role = self._by_role(gang)
        if not use.is_own(tenant, ANY, self.need(gang)) and (not by_role or ANY in self.tree[tenant].stated):
            return False
        return all(any(use.is_own(tenant, *each) for each in needs.items()) for needs in by_role)

    def entitled(self, gang: gangs.Gang) -> bool:
        """Return whether the gang can start within its tenant's nominal quota, so that it may reclaim."""
        return gang.tenant in self.quotas and self._is_own(minimum(gang))

    def scope(self, gang: gangs.Gang) -> accounts.Excess:
        """Return below which node, and of which model, victims give back the quota that a gang lacks."""
        found = self.excess(gang)
        return found._replace(node=gang.tenant) if not found.milli or found.node == tenant_trees.FILE else found

    def lacking(self, gang: gangs.Gang, own: bool) -> int:
        """Return the GPU milli that have to be given back before a gang may start.

        With `own` it starts without borrowing, if only its own tenant can give back what it lacks.
        """
        found = self.scope(gang)
        if not own or found.node != gang.tenant:
            return found.milli
        nominal = self.tree[gang.tenant].limit(found.model).nominal
        return max(found.milli, self.use.of(gang.tenant, found.model) + self.least(gang) - nominal)

    def borrows(self, tenant: str) -> bool:
        """Return whether a tenant holds more than is its own."""
        return self.use.borrows(tenant) if self.quotas else self.used.get(tenant, 0) > 0

    def reaches(self, gang: gangs.Gang) -> bool:
        """Return whether a gang could start if its tenant held nothing, and the others no more than is theirs."""
        use, tenant = self.use, gang.tenant
        by_role = self._by_role(minimum(gang)) if self.tree.by_model else []
        on_models = all(any(use.reaches(tenant, *each) for each in needs.items()) for needs in by_role)
        able = on_models and use.reaches(tenant, ANY, self.least(gang)) and not self.beyond_guarantee(gang)
        return able or not self.quotas

    def uses_up(self, gang: gangs.Gang, other: gangs.Gang) -> bool:
        """Return whether a gang that starts takes quota without which another one can't start.

        What the tenant of the other gang holds by now will get free for that one, if not for its own later gangs.
        """
        same = gang.tenant == other.tenant
        if not self.least(gang) or (not same and self.entitled(gang)):
            return False
        trial = self.trial()
        for model in () if same else (ANY, *self.tree.models.gpus):
            if held := self.use.of(other.tenant, model):
                trial.use.add(other.tenant, model, -held)
        trial.charge(self.startable(gang), +1)
        if same or not self.tree.fair:
            return not trial.allows(other)
        found = trial.excess(other)  # a limit that the two do not share is no reason to wait
        return found.milli > 0 and found.node in (*self.tree[gang.tenant].path, tenant_trees.ROOT)

    def exceeds_own(self, gang: gangs.Gang) -> bool:
        """Return whether a gang has to borrow even where its tenant holds nothing else."""
        if self.tree.by_model:
            return not self.idle()._is_own(minimum(gang))
        return self.least(gang) > self.tree[gang.tenant].limit().nominal

    def goes_before(self, gang: gangs.Gang, other: gangs.Gang, now: float) -> bool:
        """Return whether of two gangs that borrow, and have the same priority, one goes first by its tenant's share."""
        rivals = self.tree.fair and gang.priority == other.priority and gang.tenant != other.tenant
        return rivals and self.shares.goes_before(self.use, gang.tenant, other.tenant, now) and not self.entitled(other)

    def claims(self, gang: gangs.Gang) -> list[str]:
        """Return what an entitled gang reclaims by: the models of its own quota, and `ANY` for a quota that names none."""
        stated = self.tree[gang.tenant].stated
        models = self.models(minimum(gang), own=True) if self.tree.by_model else ()
        return sorted({model if model in stated else ANY for model in models}) or [ANY]

    def is_borrowed(self, running: gangs.Gang, from_tenant: str | None = None, claims: Sequence[str] = (ANY,)) -> bool:
        """Return whether a running gang is beyond the nominal quota of its tenant.

        Parameters
        ----------
        from_tenant : str, optional
            It is borrowed from this one: its ancestors exceed their quotas too, up to the one that both have.
        claims : sequence of str
            See `claims`. A quota for a model goes before another tenant's quota for any model.
        """
        use, tenant = self.use, running.tenant
        if not self.tree.fair:
            return self.borrows(tenant)
        side = (tenant,) if from_tenant is None else self.tree.sides(from_tenant, tenant)[1]
        side = side[1:] if self.tree[tenant].has_children else side
        held = [model for model, _ in self.on_models.get(running.name, ())]
        return any(
            all(model in held and use.is_over(name, model) if model else use.borrows(name, held) for name in side)
            for model in claims
        )

    def borrowed(self, running: Iterable[gangs.Gang], by: gangs.Gang | None = None) -> list[gangs.Gang]:
        """Return the gangs with which tenants exceed their nominal quota, newest first.

        Parameters
        ----------
        running : iterable of Gang
            With the pods that count, newest first. A tenant's gangs are listed as long as what is left without those
            listed exceeds its quota.
        by : Gang, optional
            Only what this one may reclaim.
        """
        left, borrowers = self.trial(), []
        whose = (None, (ANY,)) if by is None else (by.tenant, self.claims(by))
        for gang in running:
            if self.is_borrowed(gang, *whose) and left.is_borrowed(gang, *whose):
                left.charge(gang, -1)
                borrowers.append(gang)
        return borrowers


def minimum(gang: gangs.Gang) -> gangs.Gang:
    """Return the pods without which a gang can't start."""
    return gangs.first(gang, sum(refusals.smallest(gang))) if 0 < gang.min_member < gang.size else gang


def _divided(milli: int, held: cluster_models.Held) -> list[tuple[str, int]]:
    """Divide what a gang counts among its models, as it holds them."""
    total = sum(part for _, part in held)
    return [(model, milli * part // total) for model, part in held]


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
