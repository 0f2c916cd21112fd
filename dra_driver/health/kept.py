"""Stores the faults with the boot ID, so that they survive a restart of the driver but not a reboot.

Faults that readings show are in it too. The first reading after a restart ends them, and so shows whether the GPU was reset in
between. What each GPU had earlier in this boot stands beside them.
"""

import contextlib
import functools
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import msgspec
import structlog

from dra_driver.claims import checkpoints
from dra_driver.health import model, places, taints

log = structlog.get_logger()

FILE = "faults.json"
"""In the driver's folder."""
UNREAD = ".unread"
"""The suffix of a faults file that could not be read before it had to be replaced."""
MAX_FILE = 1 << 20


@dataclass(frozen=True, slots=True)
class EarlierHealth:
    """A GPU's earlier error count, NVLinks and fabric state; see `model.Health`."""

    ecc_uncorrected: int | None = None
    links: tuple[int, ...] = ()
    fabric: bool = False


@dataclass(frozen=True, slots=True)
class FaultsFile:
    """The contents of the file: faults by GPU UUID. Files of 0.1.0 lack `earlier`."""

    boot_id: str
    faults: dict[str, list[model.Fault]]
    earlier: dict[str, EarlierHealth] = field(default_factory=dict)

    def known(self, *, told_by_readings: bool = True) -> dict[str, model.Health]:
        """Return the health of the GPUs, with or without the faults that readings show."""
        health = {}
        for uuid in {**self.faults, **self.earlier}:
            faults = self.faults.get(uuid, ())
            had = self.earlier.get(uuid, EarlierHealth())
            health[uuid] = model.Health(
                uuid,
                {fault.key: fault for fault in faults if told_by_readings or fault.kind not in model.POLLED},
                had.ecc_uncorrected,
                frozenset(had.links),
                had.fabric,
            )
        return health


def decoded(data: bytes) -> FaultsFile:
    """Return what the file has; raises `ValueError`."""
    return msgspec.json.decode(data[:MAX_FILE], type=FaultsFile)


def merged(earlier: Mapping[str, model.Health], later: Mapping[str, model.Health]) -> dict[str, model.Health]:
    """Return the faults of both. A GPU without later faults gets its earlier error count, which can show a reset."""
    both = {**earlier, **later}
    for uuid in earlier.keys() & later.keys():
        old, new = earlier[uuid], later[uuid]
        both[uuid] = replace(
            new,
            faults={**new.faults, **old.faults},
            ecc_uncorrected=new.ecc_uncorrected if new.faults else old.ecc_uncorrected,
            links=old.links | new.links,
            fabric=old.fabric or new.fabric,
        )
    return both


class Faults:
    """Reads and writes the faults file.

    An error in reading may pass, so such a file is never written over. It gets another name, and stays until its faults
    have been read and written to the new file.
    """

    def __init__(self, path: Path, boot_id: str) -> None:
        self.path, self.boot_id = path, boot_id
        self._written = msgspec.json.encode(FaultsFile(boot_id, {}))  # a file that is not there says the same
        self.unread: list[Path] = []
        self._superseded: list[Path] = []
        self._logged: set[str] = set()

    def read(self) -> dict[str, model.Health]:
        """Return the health in this boot, as far as it can be read now."""
        self.unread = [*sorted(self.path.parent.glob(f"{self.path.stem}.*{UNREAD}")), self.path]
        return self.read_remaining()

    def read_remaining(self) -> dict[str, model.Health]:
        """Return the health in this boot from the `unread` files that can be read now. A damaged one is set aside."""
        known: dict[str, model.Health] = {}
        for path in list(self.unread):
            try:
                data = path.read_bytes()
                kept = decoded(data)
            except FileNotFoundError:
                pass
            except OSError as error:
                if str(error) not in self._logged:
                    self._logged.add(str(error))
                    log.error("faults seen before are unknown until the file can be read", error=str(error))
                continue
            except ValueError as error:
                log.error("faults seen before are unknown; the file is set aside", file=str(path), error=str(error))
                with contextlib.suppress(OSError):  # it is written over with the next fault
                    path.replace(self.path.with_suffix(".corrupt"))
            else:
                known = merged(known, kept.known() if kept.boot_id == self.boot_id else {})
                if path == self.path:
                    self._written = data
                else:
                    self._superseded.append(path)
            self.unread.remove(path)
        return known

    def write(self, known: Mapping[str, model.Health]) -> None:
        """Keep the faults where they changed."""
        faults = {uuid: list(health.faults.values()) for uuid, health in known.items() if health.faults}
        earlier = {
            uuid: EarlierHealth(health.ecc_uncorrected, tuple(sorted(health.links)), health.fabric)
            for uuid, health in known.items()
        }
        earlier = {uuid: had for uuid, had in earlier.items() if had != EarlierHealth()}
        data = msgspec.json.encode(FaultsFile(self.boot_id, faults, earlier))
        if data != self._written:
            if self.path in self.unread:
                with contextlib.suppress(FileNotFoundError):
                    self.unread.append(self.path.replace(self.path.with_suffix(f".{time.time_ns()}{UNREAD}")))
                self.unread.remove(self.path)
            checkpoints.replace_file(self.path, data, "faults")
            self._written = data
        while self._superseded:
            self._superseded[-1].unlink(missing_ok=True)
            self._superseded.pop()


class Files:
    """The files that a restarted driver reads: the faults, and the time at which each taint was added.

    Attributes
    ----------
    problem : str
        Why the files are not as they should be.
    """

    def __init__(self, faults: Faults, times: taints.Times) -> None:
        self._faults, self._times, self.problem = faults, times, ""

    def keep(self, known: Mapping[str, model.Health]) -> Mapping[str, Sequence[Mapping[str, str]]]:
        """Return the taints by place, and write the files."""
        by_place = self._times.taints(places.split(known))
        self.write(known)
        return by_place

    def write(self, known: Mapping[str, model.Health]) -> None:
        """Write what changed; what a full disk does not take is logged, and has to be tried again."""
        problems = []
        writes: tuple[Callable[[], None], ...] = (functools.partial(self._faults.write, known), self._times.write)
        for write in writes:
            try:
                write()
            except OSError as error:
                problems.append(str(error))
        problem = "; ".join(problems)
        if problem and problem != self.problem:
            log.error("a restart would forget faults", error=problem)
        self.problem = problem
