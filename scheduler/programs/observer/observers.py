"""The running observer: the informer store, a loop that updates and commits the record, and two servers.

The record and the scheduler's decision logs have the names of jobs, tenants and nodes. Checking a token would be a write (a
TokenReview), so they are served on the loopback address only: the API server authorises and encrypts the port-forward.
"""

import asyncio
import itertools
import time
from pathlib import Path

import structlog
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from scheduler.common import files, tasks
from scheduler.common.apiserver import client
from scheduler.common.http import listeners
from scheduler.core.model import plugin_resources
from scheduler.inputs.cluster import fleet
from scheduler.programs.installation import observer_findings
from scheduler.programs.observer import decision_routes, permissions, record_backups, record_folder, recorder, records
from scheduler.programs.observer.observer_config import Config
from scheduler.record import log_copies

DECISIONS = "decisions"
"""The folder, inside the record's, for the decision logs that the scheduler sends."""

UPDATE_S = 1.0
UPDATES_PER_COMMIT = 10

UPDATES_PER_BACKUP = 30 * UPDATES_PER_COMMIT
"""Five minutes, for which etcd keeps every version of the backup."""

log = structlog.get_logger()


class Observer:
    """The process of observe mode, which records the cluster's GPU jobs and nodes, and serves that history and probes."""

    def __init__(self, config: Config, api: client.Client, record: record_folder.RecordFolder) -> None:
        plugin_resources.set_extra_accelerator_resources(config.extra_accelerators)
        drivers = tuple(dict.fromkeys((*fleet.Options().drivers, *_names(config.extra_drivers))))
        options = fleet.Options(level_labels=_names(config.level_labels), drivers=drivers)
        self._config, self._api = config, api
        self._recorder = recorder.Recorder(api, record, options, config.settings)
        self._store = self._recorder.cache.store
        self._readers: asyncio.Queue[asyncio.Future[records.Files]] = asyncio.Queue()
        self._recording = False
        self._backup = record_backups.Backup(api, config.backup_config_map) if config.backup_config_map else None

    async def run(self) -> None:
        """Record and serve until cancelled."""
        probes = [Route("/healthz", lambda _: PlainTextResponse("ok")), Route("/readyz", self._ready)]
        # The record needs room for itself, and for the copy that replaces it.
        limits = self._config.decisions_mib << 20, 2 * self._config.record_mib << 20
        decisions = log_copies.CopiedLogFolder(Path(self._config.folder, DECISIONS), *limits)
        record = [Route(observer_findings.RECORD_PATH, self._record), *decision_routes.of(decisions)]
        servers = [
            listeners.new(Starlette(routes=probes), self._config.host, self._config.health_port),
            listeners.new(Starlette(routes=record), "127.0.0.1", self._config.record_port),
        ]
        await permissions.check(self._api, self._store.kinds)
        async with asyncio.TaskGroup() as group:
            serving = [group.create_task(server.serve(), name="server") for server in servers]
            group.create_task(self._store.run(), name="mirror")
            try:
                await self._store.wait_synced(self._config.sync_s)
                await self._follow()
            finally:
                for server in servers:
                    server.should_exit = True
                await asyncio.gather(*serving, return_exceptions=True)

    async def _follow(self) -> None:
        """Periodically update and persist the cluster's job history, and serve pending download requests, until cancelled.

        Downloads go through this loop so that a failed write always terminates the process.
        """
        log.info("recording", folder=self._config.folder, continued=bool(self._recorder.record.state.observed))
        for turn in itertools.count():
            self._update()
            if turn % UPDATES_PER_COMMIT == 0 or not self._readers.empty():
                self._recorder.commit()
            while not self._readers.empty():
                if not (reader := self._readers.get_nowait()).done():
                    reader.set_result(self._recorder.record.export())
            try:
                if self._backup and turn and turn % UPDATES_PER_BACKUP == 0:
                    await self._backup.save(self._recorder.record)
                await asyncio.sleep(UPDATE_S)
            except asyncio.CancelledError:
                self._update()
                self._recorder.commit()
                if self._backup:
                    await self._backup.save(self._recorder.record)
                raise

    def _update(self) -> None:
        self._recording = self._store.trouble.keys().isdisjoint(("pods", "nodes"))
        if self._recording:
            self._recorder.update(int(time.time()))

    async def _ready(self, _: Request) -> Response:
        return PlainTextResponse("ok") if self._recording else PlainTextResponse("pods or nodes are not watched", 503)

    async def _record(self, _: Request) -> Response:
        if not self._store.synced:
            return PlainTextResponse("the observer is still listing the cluster; try again in a minute", 503)
        reader: asyncio.Future[records.Files] = asyncio.get_running_loop().create_future()
        self._readers.put_nowait(reader)
        return Response(await asyncio.to_thread(record_backups.zipped, await reader), media_type="application/zip")


async def main(config: Config) -> None:
    """Lock the output directory, and record the cluster's GPU jobs and nodes there until SIGTERM or SIGINT."""
    folder = Path(config.folder)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    log.info("locking the record", folder=config.folder)  # a terminating pod may still hold the lock
    with files.locked(folder / ".lock"):
        kubeconfig = Path(config.kubeconfig) if config.kubeconfig else None
        async with await client.Client.connect(kubeconfig, user_agent="muster-observer") as api:
            if config.backup_config_map:
                await record_backups.Backup(api, config.backup_config_map).restore(folder)
            record = record_folder.RecordFolder(folder, config.record_mib << 20)
            await tasks.run_until_stopped(Observer(config, api, record).run())


def _names(setting: str) -> tuple[str, ...]:
    return tuple(name.strip() for name in setting.split(",") if name.strip())
