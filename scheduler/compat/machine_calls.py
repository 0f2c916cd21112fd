"""The members that the decision machine had in release f5088670, and that belong to its parts today."""

import functools
import operator
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from scheduler.compat import members, record_views
from scheduler.core.gang import machine_state
from scheduler.core.gang.capacity import cluster_capacity, node_health
from scheduler.core.gang.parts import gang_memory, shared_budgets
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs

State = machine_state.MachineState


@dataclass(eq=False)
class _Pressed(cluster_capacity.ClusterCapacity):
    """Capacity in which some `pods` count as gone for one `gang`, until the next event. Today that is a `Trial`."""

    is_current: Callable[[], bool] = bool
    gang: str = ""
    pods: set[str] = field(default_factory=set)

    def _yielding(self, gang: gangs.Gang) -> set[str]:
        return super()._yielding(gang).union(self.pods if gang.name == self.gang and self.is_current() else ())


def _pressed(state: State) -> _Pressed:
    own, outbox = state.capacity, state.outbox
    if not (isinstance(own, _Pressed) and own.is_current()):
        own = state.capacity = _Pressed(
            own.snapshot, own.foreign, own.health, is_current=lambda: state.outbox is outbox
        )
    return own


def _method(part: str, method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def call(self: State, *args: Any, **kwargs: Any) -> Any:
        return method(operator.attrgetter(part)(self), *args, **kwargs)

    return call


def _by_gang(
    read: Callable[[gang_memory.Record], Any], write: Callable[[gang_memory.GangMemory, str, Any], None]
) -> property:
    """Return a property that presents one field of the per-gang records as a writable dictionary by gang name.

    None stands for no entry.
    """

    def view(state: State) -> record_views.Entries:
        records = state.records
        return record_views.Entries(records, lambda name: read(records.of(name)), functools.partial(write, records))

    return record_views.as_property(view)


def _set_broken(records: gang_memory.GangMemory, name: str, broken: int | None) -> None:
    records.set_budgets(name, broken or 0, records.of(name).cover)


def _set_hidden(records: gang_memory.GangMemory, name: str, gang: gangs.Gang | None) -> None:
    _, holders, started_at = records.of(name).hidden or (None, (), 0.0)
    records.set_hidden(name, gang_memory.Hidden(gang, holders, started_at) if gang else None)


def _set_hidden_as(records: gang_memory.GangMemory, name: str, held_as: tuple[tuple[str, ...], float] | None) -> None:
    if gang := records.hidden_gang(name):
        holders, started_at = held_as or ((), 0.0)
        records.set_hidden(name, gang_memory.Hidden(gang, holders, started_at))


def _set_common_budgets(state: State, shared: shared_budgets.SharedBudgets) -> None:
    state.disruptions.allowed = dict(shared.allowed)
    for name in {**state.records.covers, **shared.covers}:
        state.records.set_budgets(name, state.records.of(name).broken_budgets, shared.covers.get(name, ()))


give_back = _method("capacity", cluster_capacity.ClusterCapacity.give_back)
hold_again = _method("capacity", cluster_capacity.ClusterCapacity.hold_again)
idle_for = _method("capacity", cluster_capacity.ClusterCapacity.idle_for)
open_soon = _method("capacity", cluster_capacity.ClusterCapacity.open_soon)
open_to = _method("capacity", cluster_capacity.ClusterCapacity.open_to)
set_gpu_failed = _method("capacity", cluster_capacity.ClusterCapacity.set_gpu_failed)
settle = _method("capacity", cluster_capacity.ClusterCapacity.settle)
taint = _method("capacity", cluster_capacity.ClusterCapacity.taint)
take = _method("capacity", cluster_capacity.ClusterCapacity.take)
take_down = _method("capacity.health", node_health.NodeHealth.take_down)

entrances = members.of_part("capacity.health", "entrances")
pressing = property(lambda state: _pressed(state).gang, lambda state, name: setattr(_pressed(state), "gang", name))
pressed = property(lambda state: _pressed(state).pods, lambda state, pods: setattr(_pressed(state), "pods", pods))
submitted = _by_gang(lambda record: record.submitted, gang_memory.GangMemory.set_submitted)
lasts_s = _by_gang(lambda record: record.lasts_s, gang_memory.GangMemory.set_estimate)
budgets = _by_gang(lambda record: record.broken_budgets or None, _set_broken)
hidden = _by_gang(lambda record: record.hidden and record.hidden.gang, _set_hidden)
hidden_as = _by_gang(lambda record: record.hidden and record.hidden[1:], _set_hidden_as)
common_budgets = property(lambda state: state.eviction_context(state.now).shared, _set_common_budgets)


def expected_s(self: State, gang: gangs.Gang) -> float:
    return self.runs.own_s(gang)


def best_bandwidth(self: State, gang: gangs.Gang) -> int:
    return 0 if gang.label_rules or gang.ties else self.best_pace(gang).mb_s


def press(self: State, gang: gangs.Gang, everywhere: bool = False) -> bool:
    capacity = _pressed(self)
    capacity.gang, capacity.pods = gang.name, set(capacity.preemptible(gang, self.held, everywhere))
    return bool(capacity.pods)


def copy_budgets(self: shared_budgets.SharedBudgets) -> shared_budgets.SharedBudgets:
    return shared_budgets.SharedBudgets(dict(self.allowed), dict(self.covers))


def set_cover(self: shared_budgets.SharedBudgets, gang: str, cover: shared_budgets.Cover) -> None:
    self.covers = {name: each for name, each in {**self.covers, gang: cover}.items() if each}


def lacking_quota(ledger: quotas.Ledger, gang: gangs.Gang, own: bool) -> int:
    """Return the milli-GPUs of quota that must be freed before a gang can start; with `own`, without borrowing."""
    found = ledger.scope(gang)
    if not own or found.node != gang.tenant:
        return found.milli
    nominal = ledger.tree[gang.tenant].limit(found.model).nominal
    return max(found.milli, ledger.use.of(gang.tenant, found.model) + ledger.least(gang) - nominal)


def borrowed(ledger: quotas.Ledger, running: Iterable[gangs.Gang]) -> list[gangs.Gang]:
    """Return the first of each tenant's `running` gangs, until the rest fit in its nominal quota."""
    left, found = ledger.trial(), []
    for gang in filter(left.is_borrowed, running):
        left.charge(gang, -1)
        found.append(gang)
    return found
