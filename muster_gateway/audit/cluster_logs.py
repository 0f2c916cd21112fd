"""Writes each decision of the scheduler and the driver to the audit log once, also after a restart.

`STATE` holds what was logged up to some size of the log. A new keeper reads it, and the entries behind that size.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import orjson

from muster_gateway.audit import cluster_records, integrations, journals, logs
from scheduler.common import files

STATE = f"{journals.FOLDER}/cluster.json"


class ClusterLog:
    """Watches objects for decisions and writes them into the keeper's journal."""

    def __init__(self, integrator: integrations.Integrator, journal: journals.Journal, now: float) -> None:
        """Take up what was logged; all journals of dead processes are in the log afterwards."""
        self._integrator = integrator
        self._journal = journal
        self._path: Path = integrator.folder / STATE
        self._unwritten: dict[object, tuple[str, str]] = {}  # of records on their way: key, and the digest before
        while integrator.step(now):
            pass
        self._records = cluster_records.ClusterRecords()
        self._sure = integrator.size  # all records of the cluster up to here are in `logged`
        self._resume()

    async def observe(self, item: Mapping[str, Any], now: float) -> None:
        """Log what is new in an object that was listed or has changed.

        Raises
        ------
        OSError
            The journal can't be written; observe the object again.
        """
        for record in self._records.observe(item, now):
            self._look()
            key, _ = cluster_records.identity(record)
            attempt, before = object(), self._records.logged.get(key, "")
            self._unwritten[attempt] = (key, before)
            self._records.confirm(record)  # at once: another event about the same object must not log it again
            try:
                await self._journal.append(record)
            except OSError:  # who is cancelled leaves a record that is written all the same
                self._records.logged[key] = before
                raise
            finally:
                del self._unwritten[attempt]

    def forget(self, item: Mapping[str, Any]) -> None:
        """Forget an object that was deleted."""
        self._records.forget(item)

    def keep(self, kind: str, items: Iterable[Mapping[str, Any]]) -> None:
        """Forget all objects of a kind that are not in its list."""
        self._records.keep(kind, items)

    def save(self) -> None:
        """Save what was logged, so that the next start reads only a short part of the log; once a minute is enough."""
        self._look()
        size, gangs = self._sure, dict(self._records.gangs)
        logged = self._records.logged | dict(reversed(self._unwritten.values()))
        files.replace(self._path, orjson.dumps({"size": size, "logged": logged, "gangs": gangs}))

    def _look(self) -> None:
        """Take note of the size up to which all records are confirmed."""
        size = self._integrator.size  # first: a record that comes in between is behind it
        if not self._unwritten:
            self._sure = size

    def _resume(self) -> None:
        size = 0
        if self._path.exists():
            saved = orjson.loads(self._path.read_bytes())
            size, self._records.logged, self._records.gangs = saved["size"], saved["logged"], saved["gangs"]
        log = logs.Log.read(logs.Folder(self._integrator.folder))
        for _, entry in log.all(size):
            if cluster_records.is_cluster_record(entry):
                record = log.record(entry)
                if record.get("hook") in cluster_records.KINDS and "uid" in record:
                    self._records.confirm(record)
