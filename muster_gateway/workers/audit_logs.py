"""Maintains the audit log in the keeper process: merges the journals, adds the cluster's decisions, and uploads a copy."""

import asyncio
import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import prometheus_client
import structlog
from cryptography.hazmat.primitives.asymmetric import ed25519

from muster_gateway.audit import archives, cluster_logs, integrations, journals
from muster_gateway.config import Config
from muster_gateway.workers import cluster_watches
from scheduler.common import bad_input
from scheduler.common.apiserver import client

INTEGRATE_S = 1.0
ARCHIVE_S = 2.0
COPY_S = 10.0

log = structlog.get_logger()


def watch_disk(registry: prometheus_client.CollectorRegistry, folder: Path) -> None:
    """Export the size and the free space of the log's disk."""
    prometheus_client.Gauge(
        "muster_gateway_audit_disk_bytes", "Size of the file system that holds the audit log.", registry=registry
    ).set_function(lambda: shutil.disk_usage(folder).total)
    prometheus_client.Gauge(
        "muster_gateway_audit_disk_free_bytes", "Space that is left for the audit log.", registry=registry
    ).set_function(lambda: shutil.disk_usage(folder).free)


class AuditLog:
    """The log of this replica."""

    def __init__(
        self, config: Config, key: ed25519.Ed25519PrivateKey, committed: Callable[[Sequence[bytes]], None] | None = None
    ) -> None:
        """Open or begin the log, and take in what processes left that are gone; `committed` gets the entries of the log.

        Raises
        ------
        BadInput
            The log can't be used.
        """
        self.folder = Path(config.audit)
        self.integrator = integrations.Integrator(self.folder, key, committed)
        self.journal = journals.Journal.open(self.folder, "keeper")
        self._records = cluster_logs.ClusterLog(self.integrator, self.journal, time.time())
        self._store, self._limit = config.audit_store, config.audit_mib << 20
        self._retention_s = config.audit_retention_days * 86_400
        self._copied = 0
        self._archiving = asyncio.Lock()

    async def run(self, api: client.Client | None) -> None:
        """Keep the log until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._integrate())
            group.create_task(self._archive())
            if api is not None:
                group.create_task(cluster_watches.follow(api, self._records))
            if self._store:
                group.create_task(self._copy())

    def close(self) -> None:
        """Take in the last records."""
        self.journal.close()
        try:
            self.integrator.step(time.time())
            self._records.save()
        except OSError as error:
            log.warning("the last records stay in their journals", problem=str(error))
        self.integrator.close()

    async def _integrate(self) -> None:
        """Take journals into the tree. What keeps it from that is waited out, since the journals keep all records."""
        problem = ""
        while True:
            try:
                await asyncio.to_thread(self.integrator.step, time.time())
                problem = ""
            except (OSError, integrations.LogError) as error:
                if str(error) != problem:
                    problem = str(error)
                    log.error("records stay in their journals: the audit log can't be written", problem=problem)
            await asyncio.sleep(INTEGRATE_S)

    async def _archive(self) -> None:
        """Compress full tiles, and delete those that are older than the retention."""
        start, problem = 0, ""
        while True:
            try:
                async with self._archiving:
                    if self._retention_s:
                        size = self._copied if self._store else self.integrator.size
                        await asyncio.to_thread(archives.expire, self.folder, time.time() - self._retention_s, size)
                    start = await asyncio.to_thread(archives.compress, self.folder, start)
                problem = ""
            except (OSError, bad_input.BadInput) as error:
                if str(error) != problem:
                    problem = str(error)
                    log.warning("old audit entries can't be compressed or deleted", problem=problem)
            await asyncio.sleep(ARCHIVE_S)

    async def _copy(self) -> None:
        """Copy the log into its bucket, and say once whether the bucket keeps it from changes."""
        from muster_gateway.audit import stores  # the library takes 0.1 s to import

        copy, problem, is_told = stores.Copy(self.folder, self._store), "", False
        while True:
            try:
                await asyncio.to_thread(copy.step)
                self._copied = copy.size
                if self._limit:
                    async with self._archiving:
                        await asyncio.to_thread(copy.trim, self._limit)
                if not is_told:
                    lock = await asyncio.to_thread(copy.lock)
                    log.info("the audit log is copied", store=self._store, lock=str(lock) if lock else "none")
                problem, is_told = "", True
            except (OSError, ValueError, bad_input.BadInput) as error:  # ValueError: a damaged tile
                if str(error) != problem:
                    problem = str(error)
                    log.warning("the audit log is not copied", store=self._store, problem=problem)
            await asyncio.sleep(COPY_S)
