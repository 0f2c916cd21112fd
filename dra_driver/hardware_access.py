"""Uses the GPUs only while the node is Muster's or has claims that the driver prepared.

An open GPU keeps its owner from unloading the kernel module, resetting it and changing its MIG mode. Those may also change
what the node has, so the devices are forgotten when the GPUs are closed, and discovered again before any is offered.

In stand-by, the GPUs are closed as soon as the last prepared claim is released. Their metrics and faults are then no
longer reported.
"""

import asyncio
import contextlib
from collections.abc import Callable
from concurrent import futures

import structlog

from dra_driver import ownership, ownership_observer, threads
from dra_driver.claims import checkpoints
from dra_driver.containers import cdi_files
from dra_driver.devices import inventories
from dra_driver.health import watcher
from dra_driver.probe import late, probes
from scheduler.common.tasks import wait_for_event

CHECK_S = 1.0
"""Between two looks at the checkpoint in stand-by; during an upgrade another instance of the driver changes it too."""

log = structlog.get_logger()


def may_have_claims(store: checkpoints.Store, cdi: cdi_files.CdiFolder) -> bool:
    """Return whether a claim is prepared, or may turn out to be when a lost checkpoint is rebuilt."""
    try:
        checkpoint = store.read()
        return bool(checkpoint.claims or checkpoint.rebuilding or (not store.path.exists() and cdi.claims()))
    except checkpoints.CheckpointError, OSError:
        return True


class HardwareAccess:
    """Runs discovery and the health watcher while the hardware is needed, and closes it otherwise.

    Parameters
    ----------
    is_open : bool
        Whether `inventory` began with a discovery.
    """

    def __init__(
        self,
        inventory: inventories.Inventory,
        watching: watcher.HealthWatcher,
        observer: ownership_observer.Observer,
        has_claims: Callable[[], bool],
        executor: futures.Executor,
        *,
        is_open: bool,
    ) -> None:
        # No other kind of probe can be opened again.
        self._probe = inventory.probe if isinstance(inventory.probe, late.LateProbe) else None
        self._inventory, self._watching, self._observer = inventory, watching, observer
        self._has_claims, self._executor = has_claims, executor
        self._open, self._news = asyncio.Event(), asyncio.Event()
        if is_open:
            self._open.set()
        elif self._probe is not None:
            self._probe.suspend()
        observer.add_listener(self._news.set)

    def current(self) -> ownership.Ownership:
        """Return who owns the node; a takeover is not known until the devices have been discovered."""
        decision = self._observer.current
        return decision if decision.stands_by or self._open.is_set() else ownership.UNOBSERVED

    async def decision(self) -> ownership.Ownership:
        """Return who owns the node; after a takeover, wait for the first discovery, which has a time limit."""
        if not (await self._observer.decision()).stands_by and not self._open.is_set():
            await wait_for_event(self._open, inventories.FIRST_S)
        return self._observer.current

    async def run(self, discover_s: float, opened: Callable[[], None]) -> None:
        """Work until cancelled; `opened` is called when the devices have been discovered again."""
        while True:
            if not self._open.is_set():
                await self._until(needed=True)
                await self._resume()
                opened()
            async with asyncio.TaskGroup() as group:
                discovering = self._inventory.run(discover_s, lambda: bool(self._watching.released))
                tasks = group.create_task(discovering), group.create_task(self._watching.run())
                await self._until(needed=False)
                self._open.clear()
                for task in tasks:
                    task.cancel()
            await self._suspend()

    async def _until(self, *, needed: bool) -> None:
        while (not self._observer.current.stands_by or self._has_claims()) != needed:
            self._news.clear()
            await wait_for_event(self._news, CHECK_S if self._observer.current.stands_by else None)

    async def _resume(self) -> None:
        log.info("opening the GPUs")
        if self._probe is not None:
            self._probe.resume()
        await self._inventory.resume()
        with contextlib.suppress(probes.SessionEnded):  # the watcher has told its listeners, which end the process
            await self._watching.start()
        self._open.set()

    async def _suspend(self) -> None:
        log.info("closing the GPUs: the driver stands by and has no prepared claim")
        self._inventory.forget()
        self._watching.forget_devices()
        if self._probe is not None:
            self._probe.suspend()
            closing = asyncio.get_running_loop().run_in_executor(self._executor, self._probe.close_if_suspended)
            await asyncio.wait((closing,), timeout=threads.LEAVE_S)
