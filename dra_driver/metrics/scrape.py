"""Assembles the response to a scrape, without the series of devices and claims that no longer exist."""

import asyncio
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import prometheus_client
import structlog
from prometheus_client import exposition, metrics_core, registry

from dra_driver.claims import checkpoints, prepared_claims
from dra_driver.health import watcher
from dra_driver.metrics import dcgm, otel, own, rows, tenants, users
from dra_driver.probe import probes
from scheduler.common.telemetry import metric_access

log = structlog.get_logger()

FRESH_S = 0.5
"""Scrapes that come closer together get one answer, so that no caller can keep the driver busy."""


class Devices(registry.Collector):
    """A Prometheus collector that yields the device metrics of the latest snapshot."""

    def __init__(self, node_name: str, driver: str) -> None:
        self._node_name = node_name
        self._driver = driver
        self._seen: rows.NodeReadings | None = None
        self._state = own.Driver(0, False, "")

    def take(self, seen: rows.NodeReadings, state: own.Driver) -> None:
        """Use this from now on."""
        self._seen = seen
        self._state = state

    def collect(self) -> Iterator[metrics_core.Metric]:
        if self._seen is None:
            return
        gpu_rows, release = list(rows.rows(self._seen)), self._seen.discovered.driver_release
        yield from dcgm.families(gpu_rows, self._node_name, self._driver, release)
        yield from otel.families(gpu_rows, self._node_name, release)
        yield from own.families(gpu_rows, self._node_name, self._state)


@dataclass(frozen=True, slots=True)
class UserSources:
    """The sources for the users of devices: prepared claims, running containers, and their pods' tenants."""

    store: checkpoints.Store
    kubelet: users.Kubelet
    tenants: tenants.Tenants


class Scraper:
    """Gathers and encodes, one scrape at a time."""

    def __init__(
        self,
        devices: Devices,
        discovered: Callable[[], probes.Discovered],
        watching: watcher.HealthWatcher,
        sources: UserSources,
        state: Callable[[prepared_claims.Checkpoint], own.Driver],
        registry_: prometheus_client.CollectorRegistry,
    ) -> None:
        self._devices = devices
        self._discovered = discovered
        self._watching = watching
        self._sources = sources
        self._state = state
        self._registry = registry_
        self._lock = asyncio.Lock()
        self._said: dict[tuple[metric_access.View, str], tuple[float, bytes]] = {}
        registry_.register(devices)

    async def text(self, accept: str, view: metric_access.View) -> tuple[bytes, str]:
        """Return body and content type in the format that a caller accepts."""
        encoder, kind = exposition.choose_encoder(accept)
        async with self._lock:
            self._said = {key: said for key, said in self._said.items() if time.monotonic() - said[0] <= FRESH_S}
            if (view, kind) not in self._said:
                await self._gather(view)
                body = view.encode(self._registry.collect(), encoder)
                self._said[view, kind] = time.monotonic(), body
            return self._said[view, kind][1], kind

    def _read_checkpoint(self) -> prepared_claims.Checkpoint:
        """Return what is prepared; the state of the GPUs is exported without it too."""
        try:
            return self._sources.store.read()
        except (checkpoints.CheckpointError, OSError) as error:
            log.error("metrics lack claims", error=str(error))
            return prepared_claims.Checkpoint()

    async def _gather(self, view: metric_access.View) -> None:
        """Take the readings. The public view has each device once, as if nobody used it."""
        checkpoint, has_names = self._read_checkpoint(), view is metric_access.View.ALL
        used = users.users(checkpoint, await self._sources.kubelet.containers()) if has_names else {}
        pods = {(u.container.namespace, u.container.pod) for known in used.values() for u in known if u.container.pod}
        watching = self._watching
        seen = rows.NodeReadings(
            self._discovered(),
            watching.readings,
            watching.known,
            watching.instances,
            watching.xids,
            used,
            self._sources.tenants.of(pods) if has_names else {},
            watching.missing_gpus,
            {uuid: time.monotonic() - at for uuid, at in watching.read_at.items()},
            watching.before,
        )
        self._devices.take(seen, self._state(checkpoint))
