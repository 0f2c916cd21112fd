"""Quota accounting: each tenant's GPU usage, what it may borrow, and which gangs can be reclaimed.

A gang is charged for its pods that hold devices, in milli-GPUs. A pod costs what it requests, or what it blocks by
`blocked_gpus` if that is more. A gang may start if its minimum size is within quota, with as many pods as the quota
allows. With per-model quotas, a role may use a GPU model only if that model's quota could hold all roles that accept it.
No mix of models that the engine chooses can then exceed a limit.

The limit at the root of the tree is no quota. It is the cluster without the idle GPUs that their owners do not lend, and
a gang that exceeds only that limit lacks capacity.
"""

import bisect
from collections import Counter
from collections.abc import Iterable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass, field, replace

from scheduler.core.gang import queue_config
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import (
    accounts,
    card_quotas,
    cluster_models,
    fair_shares,
    quota_causes,
    quota_cover,
    tenant_trees,
)
from scheduler.core.model import devices, fabrics, gangs, plugin_resources, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.placement.feasibility import refusals
from scheduler.core.snapshot import snapshots

WHOLE = devices.WHOLE_GPU_MILLI

NO_USE = accounts.Accounts(tenant_trees.Tree())
"""The shared empty accounts of ledgers without quotas, which never write to them."""


def gpu_milli(gang: gangs.Gang) -> int:
    """Return a gang's quota cost in milli-GPUs, counting each role's largest alternative and MIG partitions as fractions."""
    return sum(map(role_milli, gang.roles))


def least_milli(gang: gangs.Gang) -> int:
    """Return the quota cost in milli-GPUs of the pods that a gang needs to start; see `smallest_startable_gang`.

    For an elastic gang, this avoids building that smaller gang.
    """
    if gang.min_member and gang.min_member < gang.size:
        return sum(
            pods_milli(count, role.request) for role, count in zip(gang.roles, refusals.smallest(gang), strict=True)
        )
    return gpu_milli(minimum(gang) if len(gang.roles) > 1 or gang.roles[0].followers else gang)


def largest_pod_milli(gang: gangs.Gang) -> int:
    return max(pods_milli(1, role.request) for role in gang.roles)


def role_milli(role: gangs.Role) -> int:
    """Return the quota cost of a role's pods in milli-GPUs."""
    return pods_milli(role.count, role.request)


def pods_milli(count: int, pod: requests.PodRequest) -> int:
    """Return the quota cost of some equal pods in milli-GPUs."""
    return max(_of(count, each) for each in (pod, *pod.alternatives)) if pod.alternatives else _of(count, pod)


def _of(count: int, pod: requests.PodRequest) -> int:
    """Return the quota cost in milli-GPUs of `count` pods with this request, ignoring its alternatives."""
    return count * pod.blocked_milli or devices_milli(count, pod)


def requested_milli(gang: gangs.Gang) -> int:
    """Return a gang's size in milli-GPUs. Unlike `gpu_milli`, it leaves out the GPUs that the gang only blocks."""
    return sum(requested_pods_milli(role.count, role.request) for role in gang.roles)


def blocked_part(gang: gangs.Gang, milli: int) -> int:
    """Return how much of `milli`, a gang's quota cost or a part of it, is for GPUs that its CPU or memory only blocks."""
    for role in gang.roles:
        if role.request.blocked_milli or role.request.alternatives:
            whole = gpu_milli(gang)
            return milli * (whole - requested_milli(gang)) // max(1, whole)
    return 0


def requested_pods_milli(count: int, pod: requests.PodRequest) -> int:
    """Return the size of some equal pods in milli-GPUs, without the GPUs that they only block."""
    if pod.alternatives:
        return max(devices_milli(count, each) for each in (pod, *pod.alternatives))
    return devices_milli(count, pod)


def largest_requested_milli(gang: gangs.Gang) -> int:
    return max(requested_pods_milli(1, role.request) for role in gang.roles)


def devices_milli(count: int, pod: requests.PodRequest) -> int:
    """Return the milli-GPUs of the devices that some equal pods request, without their alternatives."""
    if pod.accelerators:
        slices = ((kind, number) for kind, number in pod.accelerators if plugin_resources.is_resource_name(kind))
        gpus = sum(number * plugin_resources.part_of_gpu(resource) for resource, number in slices)
        return int(count * WHOLE * gpus) + devices_milli(count, replace(pod, accelerators=()))
    if not pod.mig:
        return count * pod.total_gpu_milli
    return int(count * pod.gpus * WHOLE * gpu_models.part_of_gpu(pod.mig))


@dataclass(slots=True, eq=False)
class Ledger:
    """Tracks each tenant's GPU usage and checks gangs against the quotas.

    Attributes
    ----------
    quotas : dict of tenant to Quota
        The quotas across all GPU models, or empty for no limits. Unless `use` is given, the tree is built from them.
    used : dict of tenant to int
        The milli-GPUs of reserved and running gangs.
    guaranteed : dict of tenant to int
        The part of `used` that guaranteed gangs hold.
    confined : dict of tenant to int
        The part of `used` for the gangs that cannot restart; see `must_stay_within_nominal_quota`.
    on_models : dict of gang name to Held
        Each running gang's usage by GPU model. Maintained only with Tenant objects.
    on_cards : dict of gang name to Held
        The same for the counted cards of the running gangs that have any; see `card_quotas`.
    job_sizes : dict of (tenant, GPU model) to dict of (int, int) to int
        How many gangs of each priority and milli-GPUs `quota_cover.can_borrow_instead`. The values are never mutated.
    reclaims : bool
        Whether preemption is enabled. Without it no job borrows for a waiting gang, since nobody could end that loan.
    """

    quotas: dict[str, queue_config.Quota]
    used: MutableMapping[str, int] = field(default_factory=dict)
    guaranteed: MutableMapping[str, int] = field(default_factory=dict, kw_only=True)
    confined: MutableMapping[str, int] = field(default_factory=dict, kw_only=True)
    use: accounts.Accounts = field(default=NO_USE, kw_only=True)
    shares: fair_shares.Shares = field(default_factory=fair_shares.Shares, kw_only=True)
    on_models: dict[str, cluster_models.Held] = field(default_factory=dict, kw_only=True)
    on_cards: dict[str, cluster_models.Held] = field(default_factory=dict, kw_only=True)
    job_sizes: MutableMapping[tuple[str, str], Mapping[tuple[int, int], int]] = field(
        default_factory=dict, kw_only=True
    )
    reclaims: bool = field(default=False, kw_only=True)

    def __post_init__(self) -> None:
        if self.use is NO_USE and self.quotas:
            self.use = accounts.Accounts(tenant_trees.resolve(self.quotas.values()))
            for tenant, milli in self.used.items():
                self.use.add(tenant, ANY, milli)
        if self.quotas:
            self.used = accounts.ByTenant(self.use, self.used)

    @property
    def tree(self) -> tenant_trees.Tree:
        return self.use.tree

    def copy(self) -> Ledger:
        used, guaranteed, on_models = dict(self.used), dict(self.guaranteed), dict(self.on_models)
        use, shares = self.use.copy(), self.shares.copy()
        return Ledger(
            self.quotas,
            used,
            guaranteed=guaranteed,
            confined=dict(self.confined),
            use=use,
            shares=shares,
            on_models=on_models,
            on_cards=dict(self.on_cards),
            job_sizes=dict(self.job_sizes),
            reclaims=self.reclaims,
        )

    def trial(self) -> Ledger:
        """Return a cheap copy-on-write ledger for what-if calls to `charge`. It is valid until this ledger changes."""
        used, guaranteed, use = accounts.Overlay({}, self.used), accounts.Overlay({}, self.guaranteed), self.use.trial()
        sizes = accounts.Overlay({}, self.job_sizes)
        return Ledger(
            self.quotas,
            used,
            guaranteed=guaranteed,
            confined=accounts.Overlay({}, self.confined),
            use=use,
            shares=self.shares,
            on_models=self.on_models,
            on_cards=self.on_cards,
            job_sizes=sizes,
            reclaims=self.reclaims,
        )

    def idle(self) -> Ledger:
        """Return a ledger with the same quotas and zero usage."""
        return Ledger(self.quotas, use=accounts.Accounts(self.tree), reclaims=self.reclaims)

    # The quota cost of gangs.

    def need(self, gang: gangs.Gang) -> int:
        """Return the quota cost of all pods of a gang, in milli-GPUs."""
        return gpu_milli(gang)

    def least(self, gang: gangs.Gang) -> int:
        """Return the quota cost of a gang at its minimum size, in milli-GPUs."""
        return least_milli(gang)

    def on_model(self, gang: gangs.Gang, model: str) -> int:
        """Return the milli-GPUs that a running gang, or a part of one, is charged for a GPU model, or in total for `ANY`."""
        return dict(self._held(gang)).get(model, 0) if model else self.need(gang)

    def by_model(self, name: str, milli: int) -> dict[str, int]:
        """Divide some of a running gang's milli-GPUs among its GPU models."""
        return dict(_divided(milli, self.on_models.get(name, ())))

    def _held(self, gang: gangs.Gang) -> list[tuple[str, int]]:
        """Return the milli-GPUs that a running gang is charged for each GPU model and card product."""
        held = _divided(self.need(gang), self.on_models.get(gang.name, ()))
        if gang.name not in self.on_cards:
            return held
        return list((Counter(dict(held)) + Counter(self.cards(gang))).items())

    def cards(self, gang: gangs.Gang) -> Mapping[str, int]:
        """Return the milli-cards that a gang, or a part of one, is charged for non-GPU accelerator cards, by product.

        A waiting gang is charged for the most that any of its alternatives needs.
        """
        if gang.name not in self.on_models:
            return card_quotas.most(self.tree.models, gang.roles)
        held = self.on_cards.get(gang.name)
        parts = _divided(card_quotas.in_all(self.tree.models, gang), held) if held else ()
        return {product: milli for product, milli in parts if product != card_quotas.UNCHARGED}

    def record_devices(self, gang: gangs.Gang, gpus: cluster_models.Held, grants: Iterable[snapshots.Grant]) -> None:
        """Record which GPU models and non-GPU cards a gang has got, before `record_start_or_end` charges for them."""
        self.on_models[gang.name] = gpus
        if cards := card_quotas.held(self.tree.models, grants):
            # A pod that could have had whole cards is charged for GPUs, even if it got counted ones.
            prepaid = Counter(dict(_divided(self.need(gang), gpus))) - Counter(dict(gpus))
            self.on_cards[gang.name] = card_quotas.charged(self.tree.models, gang, cards, prepaid)

    def release(self, gang: gangs.Gang, now: float) -> None:
        """Record the end of a running gang: subtract its usage, update the fair-share history, and forget its devices."""
        self.book(gang, -1, now, self.on_models.get(gang.name, ()))
        self.on_models.pop(gang.name, None)
        self.on_cards.pop(gang.name, None)

    def charge(self, gang: gangs.Gang, sign: int) -> None:
        """Add (+1) or subtract (-1) a gang's GPUs in its tenant's quota usage.

        A waiting gang has no GPUs yet, so it is charged to the usable GPU model with the highest fair-share weight.
        """
        held = self.on_models.get(gang.name, ())
        if self.tree.has_tenant_objects and gang.name not in self.on_models:
            held = ((model, 1),) if (model := self.dearest_model(gang)) else ()
        self._count(gang, sign, held)

    def dearest_model(self, gang: gangs.Gang) -> str:
        """Return the GPU model with the highest fair-share weight that a waiting gang can use, or else `ANY`."""
        models = self.models(gang) if self.tree.by_model else self.usable(gang)
        if self.tree.models.cards:
            models = self.usable(gang).intersection(models)
        return max(sorted(models), key=self.tree[gang.tenant].gpu_weights.__getitem__, default=ANY)

    def book(self, gang: gangs.Gang, sign: int, now: float, held: cluster_models.Held = ()) -> None:
        """Record a gang's real start (+1) or end (-1): update its tenant's usage and the fair-share history."""
        self._count(gang, sign, held)
        for name in self.tree[gang.tenant].path if self.tree.has_tenant_objects else ():
            self.shares.update(self.use, name, now)

    def set_booked(self, milli: Mapping[str, int]) -> None:
        """Record the milli-GPUs of each tenant's active advance reservations."""
        if self.quotas:
            self.use.booked = milli

    def _count(self, gang: gangs.Gang, sign: int, held: cluster_models.Held) -> None:
        """Add (+1) or subtract (-1) a gang in every usage table. The fair-share history is not updated."""
        need = self.need(gang)
        self.used[gang.tenant] = self.used.get(gang.tenant, 0) + sign * need
        if gang.guaranteed:
            self.guaranteed[gang.tenant] = self.guaranteed.get(gang.tenant, 0) + sign * need
        elif self.confines(gang):
            self.confined[gang.tenant] = self.confined.get(gang.tenant, 0) + sign * need
        for model, milli in _divided(need, held) if held else ():
            self.use.add(gang.tenant, model, sign * milli)
        if self.quotas and (blocked := blocked_part(gang, need)):
            for model, milli in ((ANY, blocked), *_divided(blocked, held)):
                self.use.add_blocked(gang.tenant, model, sign * milli)
        for product, milli in self.cards(gang).items() if self.tree.models.cards else ():
            self.use.add(gang.tenant, product, sign * milli)
        if self.reclaims and self.quotas and quota_cover.can_borrow_instead(gang):
            for model in (ANY, *dict(held)) if self.tree.by_model and len(held) == 1 else (ANY,):
                sizes = dict(self.job_sizes.get((gang.tenant, model), {}))
                if count := sizes.pop((gang.cover_priority, need), 0) + sign:
                    sizes[gang.cover_priority, need] = count
                self.job_sizes[gang.tenant, model] = sizes

    # Which gangs may start, and on which GPU models.

    def usable(self, gang: gangs.Gang) -> frozenset[str]:
        """Return the GPU models that at least one pod of the gang can use, ignoring quota."""
        return frozenset[str]().union(*(self.tree.models.usable(role.request) for role in gang.roles))

    def _by_role(self, gang: gangs.Gang) -> list[dict[str, int]]:
        """For each role with GPUs, map its usable GPU models to the total milli-GPUs of all roles that can use that model.

        A role with counted cards has further entries for their products.
        """
        roles = [(self.tree.models.usable(role.request), role_milli(role)) for role in gang.roles]
        needs = {model: sum(milli for own, milli in roles if model in own) for usable, _ in roles for model in usable}
        if cards := card_quotas.most(self.tree.models, gang.roles):
            for product in cards:
                needs.setdefault(product, 0)
            for role, (usable, as_gpus) in zip(gang.roles, roles, strict=True):
                for product, milli in card_quotas.most(self.tree.models, (role,)).items():
                    if self.tree.names(gang.tenant, product):  # One pod has a product either whole or counted.
                        needs[product] += max(0, milli - as_gpus) if product in usable else milli
            sets = (each for role in gang.roles for each in card_quotas.requirements(self.tree, role))
            return [{model: needs[model] for model in sorted(each)} for each in sets]
        return [{model: needs[model] for model in sorted(usable)} for usable, _ in roles if usable]

    def confines(self, gang: gangs.Gang) -> bool:
        """Return whether a gang must stay within its nominal quota, because it could not restart after a reclaim.

        Such a gang is called confined, and the quota covers it before all others. Unlike a guaranteed gang, it can be
        preempted within its tenant, and it borrows if the quota could never hold it.
        """
        return gang.avoids_borrowing and self.reclaims and gang.tenant in self.quotas and not self.exceeds_own(gang)

    def takes_cover_from(self, gang: gangs.Gang, other: gangs.Gang) -> bool:
        """Return whether a `gang` that may not borrow can start by making the `other` gang of its tenant a borrower.

        A guaranteed gang does that to any gang that may borrow. A gang that cannot restart does it only to jobs that
        can restart and do not outrank it. A service would become less available, and a job of a higher priority would
        preempt the gang after a reclaim.
        """
        if gang.guaranteed:
            return not (other.guaranteed or self.confines(other))
        return quota_cover.can_borrow_instead(other) and other.cover_priority <= gang.priority

    def used_ahead_of(self, gang: gangs.Gang, model: str = ANY) -> int:
        """Return the milli-GPUs that its tenant uses for the gangs that `gang` cannot turn into borrowers."""
        tenant = gang.tenant
        if gang.guaranteed:
            return (
                self.use.of(tenant, model) if model else sum(t.get(tenant, 0) for t in (self.guaranteed, self.confined))
            )
        sizes = self.job_sizes.get((tenant, model), {})
        jobs = sum(milli * count for (priority, milli), count in sizes.items() if priority <= gang.priority)
        return self.use.of(tenant, model) - jobs

    def beyond_cover(self, gang: gangs.Gang, model: str, need: int) -> int:
        """Return the part of `need` that would exceed the nominal quota, for a gang that may not borrow; else 0."""
        if need <= 0 or not (gang.guaranteed or gang.avoids_borrowing):
            return 0
        node = self.tree[gang.tenant]
        if model and model not in node.stated:
            return 0
        if gang.guaranteed:  # `beyond_guarantee` covers the guaranteed gangs alone, which no preemption can change.
            applies = bool(model or self.confined.get(gang.tenant))
        else:
            applies = self.confines(gang)
        return max(0, self.used_ahead_of(gang, model) + need - node.limit(model).nominal) if applies else 0

    def _excess_on(self, gang: gangs.Gang, model: str, need: int) -> accounts.Excess:
        """Return which limit a gang would exceed with `need` more milli-GPUs of one GPU model, and by how much."""
        found = self.use.excess(gang.tenant, model, need, blocked_part(gang, need))
        beyond = self.beyond_cover(gang, model, need)
        return accounts.Excess(max(beyond, found.milli), gang.tenant, model) if beyond else found

    def _nearest(self, gang: gangs.Gang, needs: dict[str, int]) -> accounts.Excess:
        """Return a role's quota excess on its most promising GPU model, or `NONE` if some model has enough quota.

        Models whose quota could ever suffice come first, then those within nominal quota, then the smallest excess.
        """
        idle = accounts.Accounts(self.tree)

        def distance(each: accounts.Excess) -> tuple[bool, bool, int]:
            need = needs[each.model]
            never = idle.excess(gang.tenant, each.model, need, blocked_part(gang, need)).milli > 0
            return never, not self.use.is_own(gang.tenant, each.model, need), each.milli

        found = [self._excess_on(gang, model, need) for model, need in needs.items()]
        return min(found, key=distance) if all(each.milli for each in found) else accounts.NONE

    def excess(self, gang: gangs.Gang, had: gangs.Gang | None = None) -> accounts.Excess:
        """Return which quota limit a gang would exceed, and by how much, if it started or grew.

        For a growing gang, `already_charged` has the pods that are running.
        """
        need = self._more(gang, had)
        found = self._excess_on(gang, ANY, need)
        if not self.tree.by_model or (need <= 0 and not card_quotas.most(self.tree.models, gang.roles)):
            return found
        has = dict(self._held(had)) if had is not None else {}
        for needs in self._by_role(minimum(gang) if had is None else gang):
            own = self._nearest(gang, {model: milli - has.get(model, 0) for model, milli in needs.items()})
            if own.milli and not (found.model and found.milli >= own.milli):
                lowest = max((own, found) if found.milli else (own,), key=lambda each: len(self.tree[each.node].path))
                found = accounts.Excess(max(own.milli, found.milli), lowest.node, own.model)
        return found

    def models(self, gang: gangs.Gang, own: bool = False) -> set[str]:
        """Return the GPU models for which a waiting gang has quota, or for a role with none, the model closest to having it.

        With `prefer_nominal`, a role that can avoid borrowing contributes only the models within nominal quota.
        """
        found = set[str]()
        for needs in self._by_role(gang):
            able = [model for model, need in needs.items() if not self._excess_on(gang, model, need).milli]
            mine = [model for model in able if own and self.has_cover_for(gang, model, needs[model])]
            found.update(mine or able or [self._nearest(gang, needs).model])
        return found

    def restricted(self, gang: gangs.Gang, own: bool = False) -> gangs.Gang:
        """Return a waiting gang restricted to the GPU models that it has quota for; the same object if none is excluded."""
        return self._only(gang, self.models(gang, own)) if self.tree.by_model else gang

    def restricted_running(self, gang: gangs.Gang, had: gangs.Gang) -> gangs.Gang:
        """Return a growing gang restricted to the GPU models with quota for its increase over `already_charged`."""
        has = dict(self._held(had))
        needs = {model: need - has.get(model, 0) for each in self._by_role(gang) for model, need in each.items()}
        return self._only(gang, {model for model in needs if not self._excess_on(gang, model, needs[model]).milli})

    def on_same_models(self, gang: gangs.Gang) -> gangs.Gang:
        """Return a running gang restricted to the GPU models that it holds now, if quotas are set by model."""
        return self._only(gang, {model for model, _ in self._held(gang)}) if self.tree.by_model else gang

    def _only(self, gang: gangs.Gang, models: set[str]) -> gangs.Gang:
        every = all(self.tree.models.usable(role.request) <= models for role in gang.roles)
        cards = card_quotas.most(self.tree.models, gang.roles)
        barred = [product for product in cards if product not in models and self.tree.names(gang.tenant, product)]
        if every and not barred:
            return gang
        return cluster_models.restricted(gang, self.tree.models.in_fleet(models), barred)

    def beyond_guarantee(self, gang: gangs.Gang, need: int | None = None) -> int:
        """Return by how many milli-GPUs a gang would take its tenant's guaranteed gangs over the nominal quota, or 0.

        Preemption cannot help then, because guaranteed gangs are not evicted. `need` defaults to the gang's minimum
        size. A tenant without a Tenant object is not limited just because others have one.
        """
        if not (gang.guaranteed and self.quotas) or (self.tree.has_tenant_objects and gang.tenant not in self.quotas):
            return 0
        need = self.least(gang) if need is None else need
        after = self.guaranteed.get(gang.tenant, 0) + need
        return max(0, after - self._quota(gang.tenant).nominal * WHOLE) if need > 0 else 0

    def trimmed_to_quota(self, gang: gangs.Gang, own: bool = False) -> gangs.Gang:
        """Trim a gang to the size and the GPU models that its quota allows now, but not below its minimum size.

        With `within_nominal`, pods above the minimum may not borrow. This is used when the gang preempts others.
        """
        if not self.quotas or gang.minimum == gang.size:
            return self.restricted(gang, own)
        sizes = [size for size in map(sum, refusals.parts(gang)) if size >= gang.minimum]

        is_confined = self.confines(gang)

        def exceeds(size: int) -> bool:
            part = replace(gangs.first(gang, size), min_member=0, avoids_borrowing=is_confined)
            return not self.allows(part) or (is_confined and self.exceeds_own(part)) or (own and not self._is_own(part))

        allowed = bisect.bisect_left(sizes, True, key=exceeds)
        return self.restricted(gang if allowed == len(sizes) else gangs.first(gang, sizes[max(0, allowed - 1)]), own)

    def allows(self, gang: gangs.Gang, had: gangs.Gang | None = None) -> bool:
        """Return whether quota allows a gang to start, or to grow from its part that is `already_charged`.

        A tenant from the quota file can always use its nominal quota. It can borrow up to its limit while all tenants
        of the file stay within the sum of their nominal quotas. A Tenant object must stay within its own limit and
        those of all its ancestors.
        """
        if not self.quotas:
            return True
        return not (
            self.excess(gang, had).milli or (gang.guaranteed and self.beyond_guarantee(gang, self._more(gang, had)))
        )

    def is_within_limits(self, gang: gangs.Gang, had: gangs.Gang | None = None) -> bool:
        """Return whether a gang stays within the limits of its tenant and its ancestors.

        Unlike `has_quota_for`, this ignores whether the cluster has enough GPUs that other tenants lend.
        """
        if not self.quotas:
            return True
        is_beyond = gang.guaranteed and self.beyond_guarantee(gang, self._more(gang, had))
        found = self.excess(gang, had)
        return not is_beyond and (not found.milli or self._is_of_cluster(found))

    def _is_of_cluster(self, found: accounts.Excess) -> bool:
        """Return whether the exceeded limit is the cluster's lendable capacity, rather than a tenant's quota.

        Without Tenant objects the tree has no root, and the root's name is that of the nameless tenant.
        """
        return self.tree.has_tenant_objects and found.node == tenant_trees.ROOT

    def refusal_for_unlent(self, gang: gangs.Gang) -> reasons.Rejection | None:
        """Return the rejection of a gang that is within its limits, but needs GPUs that other tenants do not lend."""
        return self.refusal(gang) if self.tree.withheld_models and self.is_within_limits(gang) else None

    def allows_more(self, tenant: str, need: int) -> bool:
        """Return whether a tenant's quota across all GPU models allows `need` more milli-GPUs."""
        return not self.use.excess(tenant, ANY, need).milli if self.quotas else need <= 0

    def allowed(self, gang: gangs.Gang, most: int) -> int:
        """Return how many copies of a gang the quota would allow to start, up to `most`."""
        trial = self.trial()
        for number in range(most):
            if not trial.allows(gang):
                return number
            trial.charge(gang, +1)
        return most

    def refusal(self, gang: gangs.Gang, had: gangs.Gang | None = None) -> reasons.Rejection | None:
        """Return the quota rejection for starting a gang, or growing it from `already_charged`; None if allowed."""
        if self.allows(gang, had):
            return None
        need = self._more(gang, had)
        if self.beyond_guarantee(gang, need):
            return self._unguaranteed(gang, need, permanent=had is None and self.exceeds_own(gang))
        idle = self.idle()
        never = idle.excess(gang) if had is None else accounts.NONE
        found = never if never.milli else self.excess(gang, had)
        if found.model in (cards := self.cards(minimum(gang) if had is None else gang)):
            model = found.model
            need = cards[model] if had is None else self.on_model(gang, model) - self.on_model(had, model)
        if self._is_of_cluster(found):
            ever = never.milli > 0
            causes = quota_causes.of_unlent(idle.use if ever else self.use, gang.tenant, found, need, ever)
            reason = reasons.Reason.TOO_LARGE if ever else reasons.Reason.GPUS
            return replace(_rejection(gang, found.milli, ever, *causes), reason=reason, nearest=fabrics.ROOT)
        is_beyond = (gang.avoids_borrowing or not found.model) and self.beyond_cover(gang, found.model, need)
        # What the tenant's other gangs have borrowed is not something that this gang lacks.
        missing = min(found.milli, need) if is_beyond and not never.milli else found.milli
        if is_beyond and not self.use.excess(gang.tenant, found.model, need).milli:
            return _rejection(gang, missing, False, self._would_borrow(gang, found.model, need))
        pods = gang.minimum if had is None and self.least(gang) < self.need(gang) else 0
        causes = quota_causes.of(self.use, gang.tenant, found, need, pods)
        return _rejection(gang, missing, never.milli > 0, *causes)

    def _unguaranteed(self, gang: gangs.Gang, need: int, permanent: bool) -> reasons.Rejection:
        """Build the rejection for a gang that would have to borrow quota but, being guaranteed, may not."""
        nominal, held = self._quota(gang.tenant).nominal, self.guaranteed.get(gang.tenant, 0)
        missing = need - nominal * WHOLE if permanent else self.beyond_guarantee(gang, need)
        return _rejection(gang, missing, permanent, Cause.of("Guaranteed", used=held, nominal=nominal, need=need))

    def _would_borrow(self, gang: gangs.Gang, model: str, need: int) -> Cause:
        """Build the cause for a gang that would have to borrow, but is guaranteed or cannot restart."""
        used, nominal = self.used_ahead_of(gang, model), self.tree[gang.tenant].limit(model).nominal // WHOLE
        if gang.guaranteed:
            return Cause.of("Guaranteed", used=used, nominal=nominal, need=need)
        return Cause.of("CannotRestart", tenant=gang.tenant, model=model, used=used, nominal=nominal, need=need)

    def _more(self, gang: gangs.Gang, had: gangs.Gang | None) -> int:
        """Return the milli-GPUs that a gang needs to start at its minimum size, or to grow from `already_charged`."""
        return self.least(gang) if had is None else self.need(gang) - self.need(had)

    def _quota(self, tenant: str) -> queue_config.Quota:
        return self.quotas.get(tenant) or queue_config.Quota(tenant, 0)

    # Nominal quota and borrowing.

    def _is_own(self, gang: gangs.Gang) -> bool:
        """Return whether all pods of a gang are within its tenant's nominal quota."""
        return not self.tree[gang.tenant].has_children and self._is_within(gang, gang.tenant)

    def _is_within(self, gang: gangs.Gang, name: str) -> bool:
        """Return whether all pods of a gang are within the nominal quota of its tenant or ancestor `name`."""
        in_all = self.use.is_within(name, ANY, self.need(gang))
        if not self.tree.by_model:
            return in_all
        by_role = self._by_role(gang)
        if not in_all and (not by_role or ANY in self.tree[name].stated):
            return False
        return all(any(self.use.is_within(name, *each) for each in needs.items()) for needs in by_role)

    def has_cover_for(self, gang: gangs.Gang, model: str, need: int) -> bool:
        """Return whether the nominal quota of a new gang's tenant would cover `need` milli-GPUs of a model.

        It does if enough of it is unused, or if small running jobs can count as borrowers instead.
        """
        use, tenant, node = self.use, gang.tenant, self.tree[gang.tenant]
        if use.is_own(tenant, model, need):
            return True
        if self.tree.models.is_only_counted(model):
            return False
        limited = [each for each in (ANY, model) if each in node.stated] or [ANY]
        unused = min(node.limit(each).nominal - use.of(tenant, each) for each in limited)
        if node.has_children or not quota_cover.may_cover(need, unused):
            return False
        if any(
            use.of(tenant, each) + need > node.limit(each).ceiling or self.beyond_cover(gang, each, need)
            for each in (ANY, model)
        ):
            return False
        sizes = self.job_sizes.get((tenant, limited[-1]), {})
        jobs = [(None, milli, priority > gang.cover_priority) for priority, milli in Counter(sizes).elements()]
        return bool(quota_cover.displaced(jobs, need - unused, need, largest_pod_milli(gang)))

    def guarantor(self, gang: gangs.Gang) -> str:
        """Return the tenant or its lowest ancestor whose unused nominal quota holds a waiting gang, else `ROOT`.

        The gang's own tenant also counts if small running jobs can become borrowers instead.
        """
        if self.entitled(gang):
            return gang.tenant
        use, tree, need = self.use, self.use.tree, least_milli(gang)
        for name in tree[gang.tenant].path:
            if name in self.quotas and (
                self._is_within(minimum(gang), name) if tree.by_model else use.is_within(name, ANY, need)
            ):
                return name
        return tenant_trees.ROOT

    def lends_to(self, owner: gangs.Gang, other: gangs.Gang) -> bool:
        """Return whether `owner` is waiting within a nominal quota that the waiting gang `other` would have to borrow."""
        own, theirs = self.tree.sides(owner.tenant, other.tenant)
        if self.displaces(other):
            return bool(own) and self.is_within_unused(owner)
        return self.guarantor(owner) in own and self.guarantor(other) not in theirs

    def entitled(self, gang: gangs.Gang) -> bool:
        """Return whether its tenant's nominal quota would cover a waiting gang's minimum size, without any preemption.

        Small running jobs of the tenant may have to count as borrowers instead.
        """
        if gang.tenant not in self.quotas:
            return False
        by_role = self._by_role(minimum(gang)) if self.use.tree.by_model else []
        if not by_role or ANY in self.tree[gang.tenant].stated:
            need = least_milli(gang)
            if not (self.may_be_entitled(gang.tenant, need) and self.has_cover_for(gang, ANY, need)):
                return False
        return all(any(self.has_cover_for(gang, *each) for each in needs.items()) for needs in by_role)

    def is_within_unused(self, gang: gangs.Gang) -> bool:
        """Return whether a gang can start without its tenant borrowing anything."""
        if self.use.tree.by_model:
            return gang.tenant in self.quotas and self._is_own(minimum(gang))
        return gang.tenant in self.quotas and self.use.is_own(gang.tenant, ANY, least_milli(gang))

    def is_within_unlent(self, gang: gangs.Gang) -> bool:
        """Return whether a gang needs only GPUs that its tenant does not lend, so that no other tenant can wait for them."""
        if not self.tree.withheld_models:
            return False
        need, node = least_milli(gang), self.tree[gang.tenant]
        models = (ANY, *self.models(gang, own=True)) if self.tree.by_model else (ANY,)
        return any(0 < need <= node.limit(each).withheld - self.use.of(gang.tenant, each) for each in models)

    def displaces(self, gang: gangs.Gang) -> bool:
        """Return whether the nominal quota covers a waiting gang only if small running jobs become borrowers instead.

        Such a gang gets nothing that another tenant is waiting for within its nominal quota.
        """
        return self.entitled(gang) and not self.is_within_unused(gang)

    def lacks_less_than_a_pod(self, gang: gangs.Gang) -> bool:
        """Return whether a waiting gang exceeds its tenant's unused nominal quota, but by less than its largest pod.

        The excess must also be small enough that displacing small jobs could make up for it.
        """
        need = least_milli(gang)
        lacking = self.use.of(gang.tenant) + need - self.tree[gang.tenant].limit().nominal
        return 0 < lacking <= quota_cover.most_displaced(need) and lacking < largest_pod_milli(gang)

    def may_be_entitled(self, tenant: str, milli: int) -> bool:
        """Return whether a tenant's nominal quota might cover a gang of at least `milli`. Only False is certain."""
        use = self.use
        if use.tree.by_model:
            return any(use.is_own(tenant, model, min(milli, 1)) for model in (ANY, *use.tree[tenant].stated))
        return tenant in self.quotas and quota_cover.may_cover(milli, use.tree[tenant].limit().nominal - use.of(tenant))

    def scope(self, gang: gangs.Gang) -> accounts.Excess:
        """Return the tenant subtree and GPU model in which victims must free quota for the gang, with the amount."""
        found = self.excess(gang)
        return found._replace(node=gang.tenant) if not found.milli or found.node == tenant_trees.FILE else found

    def beyond_pool(self, gang: gangs.Gang) -> int:
        """Return the milli-GPUs that other tenants must free for a gang that only the quota file's total blocks, else 0.

        That total is the sum of the nominal quotas of all tenants in the file.
        """
        pool = tenant_trees.FILE
        if pool not in self.tree.nodes or self.excess(gang).node != pool:
            return 0
        return self.use.counted_load(pool, ANY) + self.least(gang) - self.tree[pool].limit().ceiling

    def borrows(self, tenant: str) -> bool:
        """Return whether a tenant uses more than its nominal quota."""
        return self.use.borrows(tenant) if self.quotas else self.used.get(tenant, 0) > 0

    def has_placeholders(self, tenant: str, priority: float) -> bool:
        """Return whether a tenant's gangs of this priority are placeholders, which only fill idle GPUs.

        They are if the priority is negative and the tenant has neither a quota nor a Tenant object.
        """
        return (
            priority < 0 and self.tree.has_tenant_objects and not (tenant in self.quotas or self.tree[tenant].is_object)
        )

    def is_placeholder_for(self, running: gangs.Gang, gang: gangs.Gang) -> bool:
        """Return whether `running` is a placeholder gang of another tenant, which `gang` may preempt by priority alone.

        A placeholder only fills idle GPUs, and has no right to get them back.
        """
        priority = running.victim_priority
        return (
            self.has_placeholders(running.tenant, priority)
            and running.tenant != gang.tenant
            and priority < gang.priority
        )

    def reaches(self, gang: gangs.Gang) -> bool:
        """Return whether quota would allow a gang if its tenant ran nothing else and no other tenant borrowed."""
        use, tenant = self.use, gang.tenant
        by_role = self._by_role(minimum(gang)) if self.tree.by_model else []
        on_models = all(any(use.reaches(tenant, *each) for each in needs.items()) for needs in by_role)
        able = on_models and use.reaches(tenant, ANY, self.least(gang)) and not self.beyond_guarantee(gang)
        return able or not self.quotas

    def uses_up(self, gang: gangs.Gang, other: gangs.Gang) -> bool:
        """Return whether starting `gang` would leave too little quota for the waiting gang `other`.

        If their tenants differ, the current usage of the tenant of `other` is ignored, since it will be freed for
        `other`.
        """
        same = gang.tenant == other.tenant
        if not self.least(gang) or (not same and self.is_within_unused(gang)):
            return False
        if same and other.avoids_borrowing and self.takes_cover_from(other, gang):
            other = replace(other, avoids_borrowing=False)  # Only a limit can make this job stand in its way.
        if same and self.quotas:
            theirs, ceiling = least_milli(other), self.tree[gang.tenant].limit().ceiling
            if theirs and self.use.of(gang.tenant) + min(least_milli(gang), gpu_milli(gang)) + theirs > ceiling:
                return True  # The usual case needs no trial.
        trial = self.trial()
        for model in () if same else (ANY, *self.tree.models.every):
            if held := self.use.of(other.tenant, model):
                trial.use.add(other.tenant, model, -held)
                trial.use.add_blocked(other.tenant, model, -self.use.blocked.get((other.tenant, model), 0))
        trial.charge(self.trimmed_to_quota(gang), +1)
        if same or not self.tree.has_tenant_objects:
            return not trial.is_within_limits(other)
        found = trial.excess(other)  # A limit that the two tenants do not share is no reason to wait.
        return found.milli > 0 and found.node in self.tree[gang.tenant].path

    def exceeds_own(self, gang: gangs.Gang) -> bool:
        """Return whether a gang's minimum size alone exceeds its tenant's nominal quota, so that it always has to borrow."""
        if self.tree.by_model:
            return not self.idle()._is_own(minimum(gang))
        return self.least(gang) > self.tree[gang.tenant].limit().nominal

    def goes_before(self, gang: gangs.Gang, other: gangs.Gang, now: float) -> bool:
        """Return whether fair sharing puts `gang` ahead of `other`, a borrowing gang of equal priority in another tenant."""
        rivals = self.tree.has_tenant_objects and gang.priority == other.priority and gang.tenant != other.tenant
        return rivals and self.shares.goes_before(self.use, gang.tenant, other.tenant, now) and not self.entitled(other)

    def is_borrowed(self, running: gangs.Gang, from_tenant: str | None = None, claims: Sequence[str] = (ANY,)) -> bool:
        """Return whether a running gang's tenant is above its nominal quota for the GPUs that the gang uses.

        With `from_tenant`, its ancestors below the common ancestor of both tenants must be above their quotas too.
        `claims` are the GPU models to check. A quota for a specific model takes precedence over another tenant's quota
        for any model.
        """
        use, tenant = self.use, running.tenant
        if tenant == from_tenant:
            return False
        if not self.tree.has_tenant_objects:
            return self.borrows(tenant)
        side = (tenant,) if from_tenant is None else self.tree.sides(from_tenant, tenant).other
        side = side[1:] if self.tree[tenant].has_children else side
        gpus = [model for model, _ in self.on_models.get(running.name, ())]
        held = [*gpus, *dict(self.on_cards.get(running.name, ()))]  # The quota for all models gives no claim on cards.
        return any(
            all(model in held and use.is_over(name, model) if model else use.borrows(name, gpus) for name in side)
            for model in claims
        )


def minimum(gang: gangs.Gang) -> gangs.Gang:
    """Return the pods for which a gang needs quota to start: an elastic gang's minimum, or all with their followers."""
    if 0 < gang.min_member < gang.size:
        return gangs.first(gang, sum(refusals.smallest(gang)))
    later = gang.later_roles or tuple(
        gangs.Role(f"after {role.name}", role.count * followers.count, followers.asks or role.request)
        for role in gang.roles
        if (followers := role.followers) and followers.count and followers.level and not followers.are_running
    )
    if not later:
        return gang
    return replace(gang, roles=(*(replace(role, followers=None) for role in gang.roles), *later), min_member=0)


def _divided(milli: int, held: cluster_models.Held) -> list[tuple[str, int]]:
    """Split `milli` across GPU models in proportion to the amounts in `milli_by_model`."""
    total = sum(part for _, part in held)
    return [(model, milli * part // total) for model, part in held]


def _rejection(gang: gangs.Gang, missing_milli: int, permanent: bool, *causes: Cause) -> reasons.Rejection:
    """Build a quota rejection, with the shortage rounded up to whole GPUs."""
    return reasons.Rejection(
        gang.name,
        reasons.Reason.QUOTA,
        nearest=f"tenant {gang.tenant}",
        missing=-(-missing_milli // WHOLE),
        resource="GPUs",
        permanent=permanent,
        causes=causes,
    )
