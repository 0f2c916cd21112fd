"""A copy of the record in a ConfigMap, for an observer whose folder is lost with its pod."""

import asyncio
import base64
import io
import zipfile
import zlib
from dataclasses import dataclass
from pathlib import Path

import structlog

from scheduler.common import files
from scheduler.common.apiserver import client, errors, paths
from scheduler.programs.observer import record_folder, records

KEY = "record.zip"

MOST_BYTES = 1_000_000
"""A ConfigMap holds one MiB."""

TRACE_BYTES = tuple(int(8 * 2**20 / 1.5**step) for step in range(12))
"""How much of the trace a backup tries to include, until it fits. Rows shrink to about a sixth."""

TIMEOUT_S = 20.0
"""The last backup must be written within the pod's grace period."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Backup:
    """The ConfigMap `NAMESPACE/NAME`, which the installation creates."""

    api: client.Client
    config_map: str

    async def restore(self, folder: Path) -> None:
        """Fill a folder that has no record from the backup, if there is one. After a kill, this can be repeated.

        Raises
        ------
        RecordError
            The backup can't be read. Recording must not begin then, because it would overwrite the backup.
        """
        if (folder / records.STATE).exists():
            return
        content = await self._read()
        if any((folder / name).exists() and (folder / name).read_bytes() != data for name, data in content.items()):
            return  # These files are the user's, and `RecordFolder` refuses the folder.
        for name in sorted(content, key=lambda name: name == records.STATE):
            files.replace(folder / name, content[name])

    async def save(self, record: record_folder.RecordFolder) -> None:
        """Replace the backup with as much of the record as fits, newest jobs first. Call this right after a commit."""
        if not record.state.observed:
            return
        archives = (zipped(record.newest(size), level=6) for size in TRACE_BYTES)
        if (data := next((each for each in archives if len(each) <= MOST_BYTES), None)) is None:
            problem = "the nodes and the unfinished jobs do not fit; set the chart value record.storageClass"
            log.warning("record not backed up", configmap=self.config_map, problem=problem)
            return
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await self.api.patch(self._path, {"binaryData": {KEY: base64.b64encode(data).decode()}})
        except (*errors.FAILED, TimeoutError) as error:
            log.warning("record not backed up", configmap=self.config_map, problem=str(error) or "timed out")

    async def _read(self) -> records.Files:
        where = f"ConfigMap {self.config_map}"
        try:
            text = ((await self.api.get(self._path)).get("binaryData") or {}).get(KEY)
        except errors.FAILED as error:
            remedy = "create it and the Role muster-observer, as `helm upgrade` does"
            raise records.RecordError(f"can't be read: {error}", file=where, remedy=remedy) from error
        if not text:
            return {}
        try:
            with zipfile.ZipFile(io.BytesIO(base64.b64decode(text))) as archive:
                names = (*records.FILES, *(name for name in records.SETUP_FILES if name in archive.namelist()))
                return {name: archive.read(name) for name in names}
        except (zipfile.BadZipFile, zlib.error, KeyError) as error:
            remedy = f"remove binaryData[{KEY}] to start a new record"
            raise records.RecordError(f"not a backup of the record: {error}", file=where, remedy=remedy) from error

    @property
    def _path(self) -> str:
        return paths.of("v1", "configmaps", *self.config_map.split("/"))


def zipped(record: records.Files, level: int = 1) -> bytes:
    """Return the files of a record as a ZIP archive."""
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w", zipfile.ZIP_DEFLATED, compresslevel=level) as archive:
        for name, content in record.items():
            archive.writestr(name, content)
    return data.getvalue()
