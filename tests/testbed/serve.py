"""The process that holds a named cluster: starts everything, keeps the state file true, and ends it all at SIGTERM."""

import asyncio
import functools
import os
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

import psutil

from scheduler.common.apiserver import client
from tests.testbed import clusters, homes
from tests.testbed.controllers import jobset, kueue, lws, operators
from tests.testbed.fleet import create, presets
from tests.testbed.parts import kwok

CONTROLLERS: dict[str, Callable[[clusters.Cluster], object]] = {
    "jobset": jobset.start,
    "kueue": kueue.start,
    "lws": lws.start,
    **{name: functools.partial(operators.start, name) for name in operators.PROJECTS},
}
STARTING, READY, FAILED = "starting", "ready", "failed"


@dataclass(frozen=True, slots=True)
class Wanted:
    """What `up` was asked for."""

    name: str
    version: str
    real_nodes: int
    fleet: str
    controllers: tuple[str, ...]
    own_network: bool = False


class Served:
    """One cluster from its start to its end."""

    def __init__(self, wanted: Wanted) -> None:
        self.wanted, self.home = wanted, homes.Home(wanted.name)
        self.began, self.lines, self.phase = time.monotonic(), list[str](), STARTING
        self.cluster: clusters.Cluster | None = None
        self.asked_to_end = threading.Event()

    def report(self, text: str) -> None:
        """Add a line to what `up` shows."""
        self.lines.append(f"{time.monotonic() - self.began:6.1f} s  {text}")
        self.write()

    def write(self) -> None:
        me = psutil.Process()
        state = {"pid": me.pid, "born": me.create_time(), "phase": self.phase, "lines": self.lines}
        described = self.cluster.describe() if self.cluster else {}
        self.home.write(described | state | {"fleet": self.wanted.fleet, "controllers": list(self.wanted.controllers)})

    def run(self) -> int:
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._end)
        try:
            self.start()
            self.phase = READY
            self.report("ready")
            self.hold()
        except _AskedToEnd:
            pass
        except Exception as error:
            self.phase = FAILED
            self.report(f"failed: {error}")
            raise
        finally:
            if self.cluster:
                self.cluster.close()
            shutil.rmtree(self.home.folder, ignore_errors=True)
            if self.phase != FAILED:  # a failure's state and log stay, so that they can be read
                self.home.forget()
        return 0

    def start(self) -> None:
        self.write()
        shutil.rmtree(self.home.folder, ignore_errors=True)
        wanted = self.wanted
        options = clusters.Options(wanted.version, wanted.real_nodes, own_network=wanted.own_network)
        self.cluster = clusters.Cluster(options, self.home.folder, self.report)
        self.cluster.start()
        if self.wanted.fleet:
            kwok.start(self.cluster)
            asyncio.run(self._fleet())
        for name in self.wanted.controllers:
            CONTROLLERS[name](self.cluster)
            self.report(f"{name} ready")

    async def _fleet(self) -> None:
        assert self.cluster is not None
        fleet = presets.read(self.wanted.fleet)
        async with await client.Client.connect(self.cluster.kubeconfig) as api:
            await create.create(api, fleet, self.cluster.kubernetes.minor)
        self.report(f"{len(fleet)} simulated nodes ready")

    def hold(self) -> None:
        """Wait for the end; a part that dies is told in the state."""
        assert self.cluster is not None
        reported: set[str] = set()
        while not self.asked_to_end.wait(1.0):
            for part in self.cluster.parts.dead():
                if part.name not in reported:
                    reported.add(part.name)
                    self.report(f"{part.name} ended with code {part.popen.returncode}; see its log")

    def _end(self, number: int, frame: object) -> None:
        if self.phase == READY:
            self.asked_to_end.set()
        elif not self.asked_to_end.is_set():
            self.asked_to_end.set()
            raise _AskedToEnd


class _AskedToEnd(BaseException):
    """SIGTERM while the cluster was being started."""


def spawn(wanted: Wanted) -> int:
    """Start the holding process."""
    log = homes.Home(wanted.name).log
    log.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    arguments = [wanted.name, wanted.version, str(wanted.real_nodes), wanted.fleet, ",".join(wanted.controllers)]
    arguments += ["own-network"] if wanted.own_network else []
    argv = [sys.executable, "-m", "tests.testbed.serve", *arguments]
    opened = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
    files = [(os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)]
    files += [(os.POSIX_SPAWN_OPEN, number, str(log), opened, 0o600) for number in (1,)]
    files += [(os.POSIX_SPAWN_DUP2, 1, 2)]  # type: ignore[list-item]
    return os.posix_spawn(sys.executable, argv, os.environ, file_actions=files)


def main() -> None:
    if os.getpid() != os.getpgrp():
        os.setsid()  # Ctrl-C in the terminal must not reach it; the `posix_spawn` of some builds of Python can't do this
    name, version, nodes, fleet, controllers, *network = sys.argv[1:]
    chosen = tuple(name for name in controllers.split(",") if name)
    sys.exit(Served(Wanted(name, version, int(nodes), fleet, chosen, bool(network))).run())


if __name__ == "__main__":
    main()
