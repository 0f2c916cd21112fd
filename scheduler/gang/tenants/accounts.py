"""What each node of the tree holds, against its limits. Every operation walks one path, whatever the size of the tree."""

from collections import ChainMap
from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Self, TypeVar

from scheduler.gang.tenants import tenant_trees
from scheduler.gang.tenants.specs import ANY
from scheduler.gang.tenants.tenant_trees import FILE, ROOT

K = TypeVar("K")

Table = MutableMapping[tuple[str, str], int]
"""GPU milli by node and model."""


class Overlay(ChainMap[K, int]):
    """Changes above a table that stays as it is. `ChainMap.get` would take most of the time of a search for victims."""

    def get(self, key: K, default: Any = None) -> Any:
        own, base = self.maps
        return own[key] if key in own else base.get(key, default)


class Excess(NamedTuple):
    """By how many GPU milli limits would be exceeded at most, and the lowest node and the model of such a limit."""

    milli: int = 0
    node: str = ROOT
    model: str = ANY


NONE = Excess()


@dataclass(slots=True, eq=False)
class Accounts:
    """The use of a tree.

    Attributes
    ----------
    used : Table
        By the gangs of a node and of all below it.
    load : Table
        The same, with the idle quota that those below it do not lend. Limits apply to this.
    within : Table
        The part of `used` that is within the nominal quotas of the gangs' own tenants.
    """

    tree: tenant_trees.Tree
    used: Table = field(default_factory=dict)
    load: Table = field(default_factory=dict)
    within: Table = field(default_factory=dict)

    def copy(self) -> "Accounts":
        """Return independent accounts."""
        return Accounts(self.tree, dict(self.used), dict(self.load), dict(self.within))

    def trial(self) -> "Accounts":
        """Return accounts whose changes do not reach these, at no cost; they are valid until these change."""
        return Accounts(self.tree, Overlay({}, self.used), Overlay({}, self.load), Overlay({}, self.within))

    def of(self, node: str, model: str = ANY) -> int:
        """Return what a node and those below it hold."""
        return self.used.get((node, model), 0)

    def add(self, tenant: str, model: str, milli: int) -> None:
        """Count what a tenant takes, or gives back if that is negative."""
        tree, leaf, more = self.tree, self.tree[tenant], milli
        had, nominal = self.of(tenant, model), leaf.limit(model).nominal
        own = 0 if leaf.has_children else min(had + milli, nominal) - min(had, nominal)
        for name in (*leaf.path, ROOT) if tree.fair else leaf.path:
            key = name, model
            self.used[key] = self.used.get(key, 0) + milli
            self.within[key] = self.within.get(key, 0) + own
            before, withheld = self._load(key), tree[name].limit(model).withheld
            self.load[key] = before + more
            more = max(withheld, before + more) - max(withheld, before)

    def _load(self, key: tuple[str, str]) -> int:
        load = self.load.get(key)
        return self.tree.idle_load.get(key, 0) if load is None else load

    def excess(self, tenant: str, model: str, milli: int) -> Excess:
        """Return which limits a tenant would exceed with so much more."""
        tree, leaf, found, more = self.tree, self.tree[tenant], NONE, milli
        if leaf.has_children and milli > 0:
            return Excess(milli, tenant, model)
        for name in (*leaf.path, ROOT) if tree.fair else leaf.path:
            if more <= 0:
                break
            limit, before = tree[name].limit(model), self._load((name, model))
            over = before + more - limit.ceiling
            if over > 0 and name == FILE:  # the file's tenants always get their nominal quota
                over = min(over, self.of(tenant) + milli - leaf.limit().nominal)
            elif over > 0 and name == ROOT and before + more == self.of(ROOT, model) + milli:
                over = 0  # nothing idle is withheld: the cluster is simply full, which the engine says better
            if over > found.milli:
                found = Excess(over, found.node if found.milli else name, model)
            more = max(limit.withheld, before + more) - max(limit.withheld, before)
        return found

    def highest_near(self, tenant: str, milli: int) -> str:
        """Return the highest ancestor with a limit that so much more would exceed, on any model; else the tenant."""
        found = tenant
        for name, model in self.tree.bounds(tenant):
            if self._load((name, model)) + milli > self.tree[name].limit(model).ceiling:
                found = name
        return found

    def reaches(self, tenant: str, model: str, milli: int) -> bool:
        """Return whether a tenant could have so much if it held nothing, and the others no more than is theirs."""
        leaf = self.tree[tenant]
        if Accounts(self.tree).excess(tenant, model, milli).milli:
            return False
        more = milli - self.within.get((tenant, model), 0)
        fits = (self.within.get((name, model), 0) + more <= self.tree[name].limit(model).ceiling for name in leaf.path)
        return milli <= leaf.limit(model).nominal or all(fits)

    def is_own(self, tenant: str, model: str, milli: int) -> bool:
        """Return whether so much more of a model is within a tenant's nominal quota."""
        node = self.tree[tenant]
        if model == ANY:
            return not node.has_children and self.of(tenant) + milli <= node.limit().nominal
        stated = [each for each in (ANY, model) if each in node.stated] or [ANY]
        return not node.has_children and all(
            self.of(tenant, each) + milli <= node.limit(each).nominal for each in stated
        )

    def is_over(self, name: str, model: str) -> bool:
        """Return whether a node holds more of a model than its nominal quota."""
        return self.of(name, model) > self.tree[name].limit(model).nominal

    def borrows(self, name: str, models: Iterable[str] | None = None) -> bool:
        """Return whether a node holds more than is its own, in all or of some models; by default of any."""
        stated = self.tree[name].stated
        among = stated if models is None else stated.intersection((ANY, *models))
        return any(self.is_over(name, model) for model in among or (ANY,))

    def borrowed(self, name: str, weighted: bool = False) -> int:
        """Return the GPU milli that a node holds beyond its nominal quota; `weighted` counts each model by its weight."""
        node, used = self.tree[name], self.of(name)
        if not used:
            return 0
        weights = node.gpu_weights if weighted else {}
        beyond = {model: max(0, self.of(name, model) - node.limit(model).nominal) for model in sorted(node.stated)}
        worth = used + sum(self.of(name, model) * (weight - 1) for model, weight in weights.items())
        in_all = beyond.pop(ANY, 0) * worth / used
        return round(max(in_all, sum(milli * weights.get(model, 1) for model, milli in beyond.items())))


class ByTenant(MutableMapping[str, int]):
    """The GPU milli of each tenant's own gangs. What is written here is counted in the accounts too."""

    def __init__(self, use: Accounts, milli: MutableMapping[str, int]) -> None:
        self._use, self._milli = use, milli

    def __getitem__(self, tenant: str) -> int:
        return self._milli[tenant]

    def get(self, tenant: str, default: Any = None) -> Any:
        return self._milli.get(tenant, default)

    def __setitem__(self, tenant: str, milli: int) -> None:
        self._use.add(tenant, ANY, milli - self._milli.get(tenant, 0))
        self._milli[tenant] = milli

    def __delitem__(self, tenant: str) -> None:
        self._use.add(tenant, ANY, -self._milli.pop(tenant))

    def __ior__(self, other: Mapping[str, int]) -> Self:
        self.update(other)
        return self

    def __iter__(self) -> Iterator[str]:
        return iter(self._milli)

    def __len__(self) -> int:
        return len(self._milli)

    def __repr__(self) -> str:
        return repr(self._milli)
