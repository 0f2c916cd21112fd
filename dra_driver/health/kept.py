"""Stores the faults with the boot ID, so that they survive a restart of the driver but not a reboot.

Faults that readings show are in it too. The first reading after a restart ends them, and so shows whether the GPU was reset in
between. What each GPU had earlier in this boot stands beside them.
"""

import contextlib
import functools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import structlog

from dra_driver.claims import checkpoints
from dra_driver.health import model, places, taints

log = structlog.get_logger()

FILE = "faults.json"
"""In the driver's folder."""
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


class Faults:
    """Reads and writes the faults file."""

    def __init__(self, path: Path, boot_id: str) -> None:
        self.path, self.boot_id = path, boot_id
        self._written = msgspec.json.encode(FaultsFile(boot_id, {}))  # a file that is not there says the same

    def read(self) -> dict[str, model.Health]:
        """Return the health in this boot; a file that cannot be read is logged and set aside."""
        try:
            self._written = self.path.read_bytes()
            kept = decoded(self._written)
        except FileNotFoundError:
            return {}
        except (ValueError, OSError) as error:
            log.error("faults seen before are unknown; the file is set aside", file=str(self.path), error=str(error))
            with contextlib.suppress(OSError):  # it is written over with the next fault
                self.path.replace(self.path.with_suffix(".corrupt"))
            return {}
        return kept.known() if kept.boot_id == self.boot_id else {}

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
            checkpoints.replace_file(self.path, data, "faults")
            self._written = data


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
