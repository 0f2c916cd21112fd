"""GPU events from NVML: one event set for all GPUs, recreated when the GPUs change or calls fail."""

import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

import pynvml  # type: ignore[import-untyped]

from dra_driver.probe import calls, probes, sessions

EVENTS = {1: "ecc-single-bit", 2: "ecc-double-bit", 8: "xid", 0x100: "mig-config", 0x200: "ecc-storm",
          0x400: "row-retirement", 0x800: "row-retirement-failure", 0x1000: "poison", 0x2000: "fatal-poison",
          0x4000: "unavailable", 0x8000: "recovery-action"}  # fmt: skip
XID, WHOLE = 8, 0xFFFFFFFF
PAUSE_S = 0.1

type Report = Callable[..., object]
"""Takes a sentence, and facts by name: `error` of a logger, which is not loaded here since that takes long."""


class EventSet:
    """The events since the set was made; for one thread. The set keeps a session open.

    Parameters
    ----------
    numbers : collection of int or None
        The GPUs that are followed; all if None.
    """

    def __init__(self, numbers: Collection[int] | None = None, report: Report = lambda sentence, **facts: None) -> None:
        self._numbers, self._report = numbers, report
        self._renew = True
        self._set: Any = None
        self._uuids: dict[int, str] = {}
        self._problems: set[str] = set()

    def ready(self) -> bool:
        """Follow the GPUs and return True. After an error of the library none is followed."""
        try:
            self._renewed()
        except pynvml.NVMLError:
            self._end()
            raise
        return True

    def here(self, uuids: Iterable[str]) -> None:
        """Say which GPUs answer now; the next wait follows those."""
        self._renew |= set(uuids) != set(self._uuids.values())

    def wait(self, timeout_s: float) -> list[probes.Event]:
        """Wait for the first event, then take all that are there; errors of the library end the set."""
        try:
            return self._renewed() or self._next(timeout_s)
        except pynvml.NVMLError:
            self._end()
            raise

    def close(self) -> list[probes.Event]:
        """Free the set, and return what it still had; the next wait makes another one."""
        left: list[probes.Event] = []
        with contextlib.suppress(pynvml.NVMLError):
            self._collect(self._set, 0, left)
        self._end()
        return left

    def _end(self) -> None:
        old, self._set, self._renew = self._set, None, True
        _free(old)

    def _renewed(self) -> list[probes.Event]:
        """Create or replace the event set if needed, and return the events left in the previous set."""
        if not self._renew:
            return []
        old, known, self._renew = self._set, dict(self._uuids), False
        left: list[probes.Event] = []
        try:
            made, uuids = self._made()
            self._set, self._uuids = made, known | uuids  # what the old set has may be of a GPU that is gone
            self._collect(old, 0, left)
            self._uuids = uuids
            return left
        finally:
            _free(old)

    def _made(self) -> tuple[Any, dict[int, str]]:
        """Register the GPUs that answer; None for a set without GPUs, which would keep the session open for nothing."""
        sessions.begin()
        problems: dict[int, pynvml.NVMLError] = {}
        made: Any = None
        uuids: dict[int, str] = {}
        try:
            numbers = range(pynvml.nvmlDeviceGetCount()) if self._numbers is None else self._numbers
            while made is None:
                made = pynvml.nvmlEventSetCreate()
                uuids = {}
                for number in numbers:
                    if number in problems:
                        continue
                    try:
                        uuids |= _registered(number, made)
                    except pynvml.NVMLError as error:
                        problems[number] = error
                        if error.value == pynvml.NVML_ERROR_UNKNOWN:  # leaves the set undefined, as nvml.h says
                            _free_set(made)
                            made = None
                            break
            ended = [error for error in problems.values() if error.value in calls.ENDED]
            if ended and not uuids:
                raise ended[0]
        except pynvml.NVMLError:
            _free_set(made)
            sessions.end()
            raise
        self._log(problems)
        if not uuids:
            _free(made)
            made = None
        return made, uuids

    def _log(self, errors: dict[int, pynvml.NVMLError]) -> None:
        """Write each reason for which a GPU is not followed once, as long as it lasts."""
        problems = {f"GPU {number}: {error}" for number, error in errors.items()}
        for sentence in sorted(problems - self._problems):
            self._report("a GPU whose events are not followed", error=sentence)
        self._problems = problems

    def _next(self, timeout_s: float) -> list[probes.Event]:
        """Return the events that come within a time; one lost GPU ends the set, and the next one is made without it."""
        events: list[probes.Event] = []
        if self._set is None:
            time.sleep(timeout_s)
        elif not self._collect(self._set, int(timeout_s * 1000), events):
            self._renew = True
            time.sleep(min(timeout_s, PAUSE_S))
        return events

    def _collect(self, old: Any, first_ms: int, events: list[probes.Event]) -> bool:
        """Add what a set has; return False where it ended because one of its GPUs is lost."""
        try:
            for event in () if old is None else self._taken(old, first_ms):
                events.append(event)
        except pynvml.NVMLError as error:
            if error.value != pynvml.NVML_ERROR_GPU_IS_LOST:
                raise
            return False
        return True

    def _taken(self, events: Any, first_ms: int) -> Iterator[probes.Event]:
        left = first_ms
        while True:
            try:
                data = pynvml.nvmlEventSetWait_v2(events, left)
            except pynvml.NVMLError as error:
                if error.value == pynvml.NVML_ERROR_TIMEOUT:
                    return
                raise
            left = 0
            uuid = self._uuids.get(calls.key(data.device))
            kind = EVENTS.get(data.eventType, f"event-{data.eventType}")
            if uuid is None:
                self._report("an event of no GPU that is known", kind=kind, data=int(data.eventData))
                continue
            yield probes.Event(
                uuid, kind, int(data.eventData), -1 if data.gpuInstanceId == WHOLE else int(data.gpuInstanceId)
            )


def _registered(number: int, made: Any) -> dict[int, str]:
    """Ask for the events that a GPU has, at least for XIDs; return its UUID by its handle.

    Where one type is not supported the library registers none of them.
    """
    handle = pynvml.nvmlDeviceGetHandleByIndex(number)
    uuid = calls.text(pynvml.nvmlDeviceGetUUID(handle))
    supported = calls.optional(lambda: pynvml.nvmlDeviceGetSupportedEventTypes(handle), XID)
    for wanted in (sum(EVENTS) & supported, XID):
        with contextlib.suppress(pynvml.NVMLError_NotSupported):
            pynvml.nvmlDeviceRegisterEvents(handle, wanted, made)
            break
    return {calls.key(handle): uuid}


def _free(events: Any) -> None:
    """Free a set and end its use of the session."""
    if events is not None:
        _free_set(events)
        sessions.end()


def _free_set(events: Any) -> None:
    if events is not None:
        with contextlib.suppress(pynvml.NVMLError):  # the session may have ended, and the set with it
            pynvml.nvmlEventSetFree(events)
