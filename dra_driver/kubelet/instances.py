"""One running instance of the driver: opens its two sockets for the kubelet, and shuts them down in order."""

import asyncio
import time
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any

import grpc
import structlog

from dra_driver import event_reasons
from dra_driver.claim_lifecycle import claim_owner, lasting_conditions, recovery
from dra_driver.claims import prepared_claims
from dra_driver.kubelet import call_log, health_stream, plugin, registration, sockets

MEND_S = 5.0
"""Between two tries of what could not be done: a folder that cannot be written, hardware or an API server that is silent."""
REBUILD_FIRST_S = 30.0  # how long the start waits for the API server when the checkpoint was lost
STOP_S = 12.0  # for calls that are under way, and what they began
LATE_S = 1.0  # for those that came meanwhile

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Hooks:
    """Callbacks through which other parts observe an instance."""

    prepared_claim: Callable[[prepared_claims.Claim], None] = lambda entry: None
    call_ended: Callable[[plugin.Call], None] = lambda call: None
    event: lasting_conditions.RecordEvent = lambda reason, message: None
    registered: Callable[[registration.Status], None] = lambda status: None
    note: lasting_conditions.RecordEvent = lambda reason, message: None  # an Event that is no warning


@dataclass(frozen=True, slots=True)
class Settings:
    """The options of a driver instance.

    Attributes
    ----------
    sweep_s, mend_s : float
        Between two searches for what is not needed any more, and between two tries of what could not be done.
    versions : sequence of str
        Of the kubelet's DRA protocol.
    """

    sweep_s: float = 600.0
    mend_s: float = MEND_S
    versions: Sequence[str] = ("v1", "v1beta1")


class DriverInstance:
    """Serves the kubelet from `start` to `stop`."""

    def __init__(
        self,
        parts: claim_owner.Collaborators,
        own: sockets.Sockets,
        boot_id: str,
        health: health_stream.Source | None = None,
        hooks: Hooks = Hooks(),
        settings: Settings = Settings(),
    ) -> None:
        self.state = claim_owner.ClaimOwner(parts, boot_id, hooks.note)
        self._own = own
        self._sweep_s = settings.sweep_s
        self._mend_s = settings.mend_s
        self.recovery = recovery.Recovery(self.state, boot_id, hooks.event, hooks.prepared_claim)
        self.plugin = plugin.Plugin(self.state, prepared_claim=hooks.prepared_claim, ended=hooks.call_ended)
        self.stream = health_stream.Stream(health) if health is not None else None
        self._versions = tuple(settings.versions)
        services = tuple(name for name in registration.DRA if name.partition(".")[0] in self._versions)
        services += registration.HEALTH if health is not None else ()
        self.registration = registration.Registration(parts.driver, own, services, hooks.registered)
        self._server: grpc.aio.Server | None = None
        self._changing = asyncio.Lock()  # of the sockets
        self._leaving = False

    async def start(self) -> None:
        """Bring the node into order, serve, and only then let the kubelet know; undone if it is cancelled.

        Folders that cannot be written now are tried again until they can.

        Raises
        ------
        SocketError
            Another process listens there.
        """
        try:
            await self._retried(self._make_folders)
            await self.recovery.start()
            await self._first_rebuild()
            await self._retried(self._listen)
        except BaseException:
            await self.stop()
            raise
        log.info("serving", plugin=str(self._own.plugin), registration=str(self._own.registration))

    async def _retried(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Do something without which nothing can be served, until it is done."""
        text = "{}; the driver does not serve the kubelet until it works"
        while not await self.recovery.troubles.attempt("sockets", event_reasons.NOT_SERVING, work(), text):
            await asyncio.sleep(self._mend_s)

    async def _make_folders(self) -> None:
        parts = self.state.parts
        for folder in (
            self._own.plugin.parent,
            self._own.registration.parent,
            parts.locks.folder,
            parts.daemons.folder,
        ):
            folder.mkdir(parents=True, exist_ok=True)

    async def _listen(self) -> None:
        """Serve the kubelet's calls, if that is not done already, and let it know."""
        try:
            if self._server is None:
                sockets.clear(self._own.plugin)
                await self._serve()
            await self.registration.start()
        except (OSError, RuntimeError) as error:  # the latter is what gRPC makes of an error of bind
            await self.registration.stop()
            await self._close()
            raise OSError(f"{self._own.plugin}, {self._own.registration}: {error}") from error

    async def _listen_again(self) -> None:
        """Recreate sockets that were removed: without them the kubelet forgets the driver, or can't reach it."""
        async with self._changing:
            if self._leaving or (self._own.plugin.exists() and self._own.registration.exists()):
                return
            log.warning("a socket was removed; it is recreated", registration=str(self._own.registration))
            await self.registration.stop()
            if not self._own.plugin.exists():
                await self._close()
            text = "{}; the driver does not serve the kubelet until it works"
            await self.recovery.troubles.attempt("sockets", event_reasons.NOT_SERVING, self._listen(), text)

    async def _serve(self) -> None:
        server = self._server = grpc.aio.server(interceptors=[call_log.Log()])
        self.plugin.add(server, self._versions)
        if self.stream is not None:
            self.stream.add(server)
        server.add_insecure_port(f"unix:{self._own.plugin}")
        await server.start()

    async def run(self) -> None:
        """Keep the node in order, until cancelled; each failure is recorded, and the next turn tries again."""
        swept, swept_under = float("-inf"), None
        while True:
            try:
                await self._listen_again()
                complete, decision = await self.recovery.mend(), await self.state.parts.decision()
                if complete and (time.monotonic() - swept >= self._sweep_s or decision != swept_under):
                    await self.recovery.sweep()
                    await asyncio.to_thread(sockets.remove_left, self.registration.driver, self._own)
                    swept, swept_under = time.monotonic(), decision
                    log.debug("swept")
            except Exception as error:  # a defect of this driver must not end the running pods' service
                log.error("internal error in the driver", exc_info=error)
                self.recovery.troubles.begin("defect", event_reasons.DEFECT, f"{type(error).__name__}: {error}")
            await asyncio.sleep(min(self._mend_s, self._sweep_s))

    async def _first_rebuild(self) -> None:
        """Try to rebuild a lost checkpoint before the kubelet may call, while the API server does not answer."""
        try:
            async with asyncio.timeout(REBUILD_FIRST_S):
                while True:
                    try:
                        await self.recovery.rebuild()
                        return
                    except claim_owner.UnreachableError as error:
                        log.warning("the checkpoint cannot be rebuilt yet", error=str(error))
                        await asyncio.sleep(self._mend_s)
        except claim_owner.EXPECTED_ERRORS as error:  # the time is over, or something that waiting does not mend
            log.warning("the checkpoint is not rebuilt yet", error=str(error))

    async def _close(self) -> None:
        """End the server of the kubelet's calls."""
        if self._server is None:
            return
        await self._server.stop(LATE_S)
        self._server = None
        try:
            self._own.plugin.unlink(missing_ok=True)
        except OSError as error:  # a folder that cannot be written
            log.error("the plugin's socket stays", error=str(error))

    async def stop(self) -> None:
        """Leave: calls under way first, since the kubelet cuts them off once the registration is gone, then that.

        New calls go to the instance that registered last, if there is one. What is prepared stays. It takes `STOP_S` and a
        few seconds at most, also if calls into the hardware never return.
        """
        until = time.monotonic() + STOP_S
        await self.plugin.answered(STOP_S)
        self._leaving = True
        async with self._changing:
            await self.registration.stop()
            if self.stream is not None:
                self.stream.end()
            await self._close()
        await self.plugin.stop(max(LATE_S, until - time.monotonic()))
        await self.state.parts.store.settle()
        await self.state.parts.daemons.leave()
        await self.state.close()
        log.info("stopped")
