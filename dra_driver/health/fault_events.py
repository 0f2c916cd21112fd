"""Records each fault of a GPU as an Event on its Node: when it begins, and again before that Event expires."""

import asyncio
import time
from collections.abc import Callable

from dra_driver import event_reasons
from dra_driver.claim_lifecycle import lasting_conditions
from dra_driver.health import model, watcher
from dra_driver.health.severity import Severity

LOOK_S = 60.0
EFFECTS = {
    Severity.INFORM: "The GPU stays in use",
    Severity.DEGRADED: "It gets no new pods",
    Severity.FATAL: "Its pods are evicted",
}


class FaultEvents:
    """Follows a watcher; `update` is its listener, and `run` works until it is cancelled."""

    def __init__(
        self,
        watching: watcher.HealthWatcher,
        warn: lasting_conditions.RecordEvent,
        note: lasting_conditions.RecordEvent,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._watching, self._warn, self._note, self._clock = watching, warn, note, clock
        self._recorded: dict[tuple[str, str, str, Severity], float] = {}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(LOOK_S)
            self.update()

    def update(self, *_: object) -> None:
        """Record the faults that have no recent Event."""
        now, names = self._clock(), self._watching.names()
        faults = {
            (uuid, fault.key, fault.value, fault.severity): fault
            for uuid, health in self._watching.known.items()
            if uuid in names
            for fault in health.faults.values()
        }
        # A program that crashes in a loop raises several XIDs in turn, so harmless faults are remembered after their end.
        self._recorded = {
            key: at
            for key, at in self._recorded.items()
            if now - at < lasting_conditions.AGAIN_S and (key in faults or key[-1] is Severity.INFORM)
        }
        for key, fault in faults.items():
            if key not in self._recorded:
                self._recorded[key] = now
                self._record(names[key[0]], fault)

    def _record(self, name: str, fault: model.Fault) -> None:
        message = f"{name}: {fault.message}. {EFFECTS[fault.severity]}"
        if fault.severity is Severity.INFORM:
            self._note(event_reasons.GPU_NOTICE, message)
        else:
            self._warn(event_reasons.GPU_FAULT, f"{message}; `muster-dra-driver health` shows what ends the fault")
