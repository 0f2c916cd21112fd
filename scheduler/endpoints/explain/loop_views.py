"""The interface through which the explain API reads the control loop."""

from collections.abc import Callable, Iterator
from typing import Protocol

from scheduler.controller.lifecycle import context, tracked_gangs
from scheduler.controller.lifecycle.views import gang_views
from scheduler.core.accounting import accounts
from scheduler.core.forecast import start_times
from scheduler.core.gang import decision_machine
from scheduler.core.model import reasons
from scheduler.inputs.cluster import caches, fleet
from scheduler.inputs.workloads import observed_gangs
from scheduler.record import journals


class LoopView(Protocol):
    """The members of `ControlLoop` that the explain API reads. That class documents them."""

    cache: caches.ClusterCache
    view: gang_views.GangView
    leads: bool
    account_problem: str
    tracked: dict[str, tracked_gangs.TrackedGang]
    expected: dict[str, start_times.StartForecast]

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
