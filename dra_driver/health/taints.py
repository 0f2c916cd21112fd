"""Turns faults into device taints, whose `timeAdded` survives restarts of the driver.

A changed time would look like a new fault to a controller that counts `tolerationSeconds`.
"""

import json
from collections.abc import Mapping
from pathlib import Path

import structlog

from dra_driver.claims import checkpoints
from dra_driver.health import model
from scheduler.common.apiserver import timestamps

type Taint = dict[str, str]

FILE = "taints.json"
"""In the driver's folder."""
MAX_FILE = 1024 * 1024

log = structlog.get_logger()


class Times:
    """When each taint was added first, by GPU UUID and key, value, effect; kept in one file by `write`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._known: dict[str, str] = _read(path)
        self._written = self._known

    def taints(self, known: Mapping[str, model.Health]) -> dict[str, list[Taint]]:
        """Return the taints by GPU UUID; times of faults that are over are forgotten."""
        by_place = {
            uuid: [self._taint(uuid, fault) for _, fault in sorted(h.faults.items())] for uuid, h in known.items()
        }
        self._known = {_key(uuid, taint): taint["timeAdded"] for uuid, taints in by_place.items() for taint in taints}
        return {uuid: taints for uuid, taints in by_place.items() if taints}

    def write(self) -> None:
        """Keep the times of the taints that were asked for last, where they changed."""
        known = self._known
        if known != self._written:
            checkpoints.replace_file(self.path, json.dumps(known, sort_keys=True).encode(), "taints", mode=0o644)
            self._written = known

    def _taint(self, uuid: str, fault: model.Fault) -> Taint:
        key, value, effect = fault.taint
        taint = {"key": key, "effect": effect} | ({"value": value} if value else {})
        since = timestamps.timestamp(fault.since_s)
        return taint | {"timeAdded": self._known.get(_key(uuid, taint), since)}


def _key(uuid: str, taint: Mapping[str, str]) -> str:
    return " ".join((uuid, taint["key"], taint.get("value", ""), taint["effect"]))


def _read(path: Path) -> dict[str, str]:
    """A file that cannot be read costs the old times and nothing else."""
    try:
        times = json.loads(path.read_bytes()[:MAX_FILE])
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        log.error("taints of faults that last get new times", file=str(path), error=str(error))
        return {}
    return {str(k): str(v) for k, v in times.items()} if isinstance(times, dict) else {}
