"""Connects the metrics and the health probes to the parts of a running driver."""

from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any

from dra_driver import config, ownership
from dra_driver.claims import checkpoints, prepared_claims
from dra_driver.devices import inventories
from dra_driver.health import watcher
from dra_driver.kubelet import registration
from dra_driver.metrics import own, scrape, server, tenants, users, work
from dra_driver.publish import publisher
from scheduler.common.apiserver import client
from scheduler.common.certificates import temporary_certificates
from scheduler.common.telemetry import metric_access


class Service:
    """Collects the driver's state for metrics and probes. Run its `services`, which are empty without an address."""

    def __init__(
        self,
        given: config.Config,
        api: client.Client,
        inventory: inventories.Inventory,
        watching: watcher.HealthWatcher,
        publishing: publisher.Publisher,
        measured: work.WorkMetrics,
    ) -> None:
        self._decision: Callable[[], ownership.Ownership] = ownership.Ownership
        self._given = given
        self._publishing = publishing
        self._inventory = inventory
        self._watching = watching
        self._registration = registration.Status()
        self._started = False
        self.services: tuple[Callable[[], Coroutine[Any, Any, None]], ...] = ()
        if not given.http:
            return
        tenants_of = tenants.Tenants(api)
        scraped = scrape.Scraper(
            scrape.Devices(given.node_name, given.driver),
            lambda: replace(inventory.discovered, topology=inventory.published),  # with lost GPUs
            watching,
            scrape.UserSources(
                checkpoints.Store(given.folder), users.Kubelet(given.pod_resources, given.driver), tenants_of
            ),
            self._state,
            measured.registry,
        )
        ready = {
            "plugin": self._plugin,
            "registration": self._registered,
            "slices": self._slices,
            "hardware": self._hardware,
        }
        healthy = {"plugin": self._plugin, "session": self._session}
        scrapers = metric_access.MetricAccess.for_setting(api, given.protect_metrics)
        self.server = server.Server(given.http_address, scraped, healthy, ready, scrapers)
        self.services = (tenants_of.run, self.server.run)
        if given.metrics_tls_port:
            address = given.http_address[0], given.metrics_tls_port
            tls = temporary_certificates.server_context("muster-dra-driver")
            self.services += (server.Server(address, scraped, healthy, ready, scrapers, tls).run,)

    def registration(self, status: registration.Status) -> None:
        """Take what the kubelet said about the registration."""
        self._registration = status

    def follow_ownership(self, decision: Callable[[], ownership.Ownership]) -> None:
        """Take the function that says who owns the node."""
        self._decision = decision

    def started(self) -> None:
        """From now on the sockets must answer."""
        self._started = True

    def _state(self, checkpoint: prepared_claims.Checkpoint) -> own.Driver:
        registered = self._registration.registered is True
        return own.Driver(len(checkpoint.claims), registered, self._slices_problem(), self._decision().stands_by)

    def _slices_problem(self) -> str:
        if not self._decision().known:
            return self._decision().reason
        if self._publishing.problem:
            return self._publishing.problem
        return "" if self._publishing.stats.seconds else "not published yet"

    async def _slices(self) -> str:
        return self._slices_problem()

    async def _hardware(self) -> str:
        """A driver that stands by needs no GPU driver."""
        return "" if self._decision().stands_by else self._inventory.problem

    async def _session(self) -> str:
        """A GPU driver that was unloaded or replaced under us: only a restart helps."""
        return self._watching.ended

    async def _registered(self) -> str:
        return "" if self._registration.registered else self._registration.describe()

    async def _plugin(self) -> str:
        """A start that waits for the API server is no reason to be restarted; sockets that do not answer later are."""
        own_sockets = self._given.sockets
        return await server.unanswered((own_sockets.plugin, own_sockets.registration)) if self._started else ""
