"""The interface through which the explain API reads the control loop."""

from collections.abc import Callable, Iterator
from typing import Protocol

from scheduler.accounting import accounts
from scheduler.cluster import caches, fleet
from scheduler.forecast import start_times
from scheduler.gang import decision_machine
from scheduler.lifecycle import context, tracked_gangs
from scheduler.lifecycle.views import gang_views
from scheduler.model import reasons
from scheduler.record import journals
from scheduler.workloads import observed_gangs


class LoopView(Protocol):
    """The members of `ControlLoop` that the explain API reads. That class documents them."""

    cache: caches.ClusterCache
    view: gang_views.GangView
    leads: bool
    account_problem: str
    tracked: dict[str, tracked_gangs.TrackedGang]
    expected: dict[str, start_times.Expected]

    @property
    def core(self) -> context.Context: ...

    @property
    def compiled(self) -> fleet.Compiled: ...

    @property
    def machine(self) -> decision_machine.MachineView: ...

    @property
    def journal(self) -> journals.Journal | decision_machine.Machine: ...

    @property
    def clock(self) -> Callable[[], float]: ...

    @property
    def metrics_problem(self) -> str: ...

    def current_account(self) -> accounts.Account: ...

    def gangs_in_mix(self) -> int: ...

    def declined(self) -> Iterator[tracked_gangs.TrackedGang]: ...

    def untracked(self) -> list[observed_gangs.Identity]: ...

    def why(self, key: str) -> reasons.Rejection | None: ...
