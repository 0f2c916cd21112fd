"""Kueue's questions to the loop: a Workload becomes a gang without pods, for which devices are kept."""

import asyncio
from dataclasses import dataclass, field
from typing import Protocol

from scheduler.claims import needs
from scheduler.cluster import fleet, mirror, world
from scheduler.kueue import check_controller, workload_gang
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.lifecycle.views import gang_views
from scheduler.messages import reservation_answer
from scheduler.model import gangs, node_admission
from scheduler.objects import kueue
from scheduler.workloads import identities, observed_gangs, operators, outlines

NOT_YET_S = patience.BEHIND_S
"""An object of the Workload that was not seen yet is waited for so long; then Kueue is to ask again after the same time.

Kueue takes the quota back when it asks again.
"""

LOOK_S = 0.1
"""Between two looks for such an object."""

OF_KUEUE = frozenset(kind.name for kind in world.KUEUE_KINDS)

GROUNDS = frozenset(
    {"runtimeclasses", "limitranges", "templates", "classes", "volumeclaims", "volumes", "storageclasses"}
)
"""Kinds beside Kueue's own that say what the pods of a Workload will ask for."""

RENEW_S = 0.5
"""Their changes are looked at together after so long. The loop has read new labels of nodes by then."""


class Planner(Protocol):
    """What the admission check needs of the control loop; `ControlLoop` describes the members."""

    view: gang_views.GangView
    tracked: dict[str, tracked_gangs.TrackedGang]

    @property
    def compiled(self) -> fleet.Compiled: ...

    def reserve(self, workload: observed_gangs.ObservedGang, reserver: str) -> None: ...

    def runs_for(self, key: str, reserver: str) -> None: ...

    def cancel(self, reserver: str) -> None: ...


@dataclass(slots=True, eq=False)
class Reservations:
    """The planner that the admission check asks.

    Attributes
    ----------
    _asked : dict of UID to Gang
        What was last asked of the loop for each Workload.
    """

    known: world.World
    loop: Planner | None = None
    _check: check_controller.Controller | None = field(default=None)
    _looks: dict[str, asyncio.TimerHandle] = field(default_factory=dict)
    _asked: dict[str, gangs.Gang | None] = field(default_factory=dict)
    _renewal: asyncio.TimerHandle | None = None

    def listen(self, check: check_controller.Controller) -> None:
        """Pass Kueue's objects on, those that are there first.

        Workloads to which an earlier leader has promised devices come before those that ask.
        """
        self._check = check
        for change in self.known.present(kueue.CHECKS, kueue.FLAVORS):
            check.changed(change)
        present = self.known.present(kueue.WORKLOADS)
        for change in sorted(present, key=lambda change: not workload_gang.is_promised(change.after, self.known)):
            check.changed(change)
        self.known.listeners.append(self._changed)

    def reserve(self, workload: kueue.Workload) -> None:
        """Look for a place; the check is answered once.

        Kueue deactivates a Workload for good if its check is Rejected. So that is the answer only to what contradicts
        itself; all else may suit tomorrow's machines or classes.
        """
        self._look(workload, asyncio.get_running_loop().time() + NOT_YET_S)

    def _look(self, workload: kueue.Workload, until: float) -> None:
        """Ask the loop for a place, or look again later for an object that was not seen yet."""
        assert self.loop is not None and self._check is not None
        self._looks.pop(workload.uid, None)
        self._asked.pop(workload.uid, None)
        runs = workload_gang.runs(workload, self.loop.view)
        self._check.workloads.pods_run(workload.uid, runs)
        if runs and workload.admitted:  # its counts are those of the start, and pods may have succeeded since
            self._cancel_prebuilt(workload)
            self._check.answer(workload.uid, reservation_answer.Start("", "", "its pods run"))
            self.loop.runs_for(workload_gang.key(workload, self.loop.view), workload.uid)
            return
        try:
            gang = workload_gang.of(workload, self.loop.view, self.loop.compiled)
        except outlines.NotYet as missing:
            self._wait(workload, until, reservation_answer.Wait(f"waiting for {missing}", NOT_YET_S))
            return
        except needs.RequestError as problem:
            self._wait(workload, until if problem.passing else 0.0, reservation_answer.Wait(str(problem)))
            return
        except workload_gang.NoGang as note:
            self._cancel_prebuilt(workload)
            self._check.answer(workload.uid, reservation_answer.Start("", "", str(note)))
            return
        except workload_gang.Outdated as problem:
            self._check.answer(workload.uid, reservation_answer.Wait(str(problem)))
            return
        except ValueError as problem:
            self._check.answer(workload.uid, reservation_answer.Reject(str(problem)))
            return
        running = asyncio.get_running_loop()
        if gang.gang is not None and self._awaits_labels(gang.gang, workload) and running.time() < until:
            self.known.wake.set()
            self._looks[workload.uid] = running.call_later(LOOK_S, self._look, workload, until)
            return
        self._asked[workload.uid] = gang.gang
        self.loop.reserve(gang, workload.uid)

    def _awaits_labels(self, gang: gangs.Gang, workload: kueue.Workload) -> bool:
        """Have the node labels read that a gang asks for; return whether its spreads were counted without them.

        A Workload with a promise does not wait: others would take its devices meanwhile.
        """
        labels = tuple(node_admission.Requirement(rule.label, "Exists") for rule in gang.label_rules)
        for nodes in (node_admission.Admission(labels), *(role.request.nodes for role in gang.roles)):
            self.known.look_for(nodes)
        counts = labels or gang.balances or any(podset.template.spreads_of_others for podset in workload.podsets)
        return bool(counts) and self.known.fleet_changed and not workload_gang.is_promised(workload, self.known)

    def _cancel_prebuilt(self, workload: kueue.Workload) -> None:
        """Give back what was kept for a prebuilt Workload before it had its job: no pod would get it."""
        assert self.loop is not None
        if (
            operators.registry().gangs[identities.PREBUILT].identity(workload.namespace, workload.name).key
            in self.loop.tracked
        ):
            self.loop.cancel(workload.uid)

    def _wait(self, workload: kueue.Workload, until: float, answer: reservation_answer.Wait) -> None:
        """Look again in a moment, or give the answer when that has gone on for long enough."""
        assert self._check is not None
        running = asyncio.get_running_loop()
        if running.time() < until:
            self._looks[workload.uid] = running.call_later(LOOK_S, self._look, workload, until)
        else:
            self._check.answer(workload.uid, answer)

    def cancel(self, uid: str) -> None:
        """Give back what is kept for pods that have not come."""
        assert self.loop is not None
        if uid in self._looks:
            self._looks.pop(uid).cancel()
        self._asked.pop(uid, None)
        self.loop.cancel(uid)

    def _changed(self, change: mirror.Change) -> None:
        if self._check is not None and change.kind in OF_KUEUE:
            self._check.changed(change)
        elif change.kind in GROUNDS and self._asked and self._renewal is None:
            self._renewal = asyncio.get_running_loop().call_later(RENEW_S, self._renew)

    def _renew(self) -> None:
        assert self._check is not None
        self._renewal = None
        self._check.renew(self._asks_otherwise)

    def _asks_otherwise(self, workload: kueue.Workload) -> bool:
        """Return whether the pods of a Workload will not be those for which devices are kept."""
        assert self.loop is not None
        if workload.uid not in self._asked:
            return False
        try:
            return workload_gang.of(workload, self.loop.view, self.loop.compiled).gang != self._asked[workload.uid]
        except ValueError:
            return True
