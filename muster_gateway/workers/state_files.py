"""Passes the keeper's state to the workers as files, one for each topic, each replaced atomically.

Workers answer from memory and never wait for the outside. Each file says until when it holds, so that a worker knows how old
its knowledge is while the keeper or the API server is away.
"""

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

import orjson

from scheduler.common import files

type Topic = Literal["policy", "trust", "endpoints", "pods", "approvals", "budgets", "tenants", "keys"]

type Stamp = tuple[int, int]


def publish(folder: Path, topic: str, value: Any, now: float) -> None:
    """Replace the state of a topic.

    Only the user of the process can read the file. The topic ``keys`` is secret, and belongs in the run folder alone.
    """
    replace(folder / f"{topic}.json", {"confirmed": now, "value": value})


def replace(path: Path, value: Any) -> None:
    """Write a file of the run folder so that readers see all of it or none; nothing there has to outlast a power cut."""
    files.replace(path, orjson.dumps(value), durable=False)


def read(folder: Path, topic: Topic) -> Any:
    """Return what was published last, None where nothing was, or by a version that wrote otherwise."""
    try:
        return orjson.loads((folder / f"{topic}.json").read_bytes())["value"]
    except OSError, ValueError, KeyError, TypeError:
        return None


@dataclass(slots=True, eq=False)
class StateFiles:
    """Reads the keeper's state files in a worker.

    Attributes
    ----------
    listeners : mapping
        By topic, who is called with each new state. One that raises keeps the state before.
    confirmed : dict of str to float
        By topic, until when its state is known to be true, in seconds since 1970.
    """

    folder: Path
    listeners: Mapping[Topic, Callable[[Any], None]]
    confirmed: dict[str, float]
    _stamps: dict[Topic, Stamp] = field(default_factory=dict)
    _values: dict[Topic, Any] = field(default_factory=dict)

    def refresh(self) -> None:
        """Look at the files that were replaced, and call the listeners of those that say something new."""
        for topic, listener in self.listeners.items():
            path = f"{self.folder}/{topic}.json"  # ten times a second, which objects for paths are slow for
            try:
                status = os.stat(path)
                stamp = (status.st_ino, status.st_mtime_ns)
                if self._stamps.get(topic) == stamp:
                    continue
                state = orjson.loads(Path(path).read_bytes())
            except FileNotFoundError:
                continue
            self._stamps[topic] = stamp
            if topic not in self._values or self._values[topic] != state["value"]:
                listener(state["value"])
                self._values[topic] = state["value"]
            self.confirmed[topic] = state["confirmed"]
