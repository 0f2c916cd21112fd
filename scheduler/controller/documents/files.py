"""Documents in files that may change while the scheduler runs, as those of a mounted ConfigMap do.

A file has no status, so the leader writes its last accepted text and its present problem into a ConfigMap.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import structlog

from scheduler.common import bad_input, document
from scheduler.common.apiserver import client, errors, paths
from scheduler.controller.documents import interfaces, registry
from scheduler.controller.writer import fenced_client

RECORD = "muster-accepted-documents"
"""The name of the ConfigMap with the last accepted files. The installation creates it."""

PROBLEM = ".problem"
"""The suffix of the ConfigMap key that holds the reason why a file was rejected."""

REREAD_S = 10.0

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class File:
    """A reloadable configuration file.

    Attributes
    ----------
    text, value
        The text and parsed value of the last accepted version, or None.
    problem : str
        Why the current content is rejected, or "".
    """

    kind: interfaces.Kind[Any]
    path: Path
    text: str | None = None
    value: Any = None
    problem: str = ""

    def parse(self, text: str) -> Any:
        """Parse and validate the file's text. Any failure raises `BadInput`."""
        try:
            return self.kind.read(document.parse(str(self.path), text, interfaces.DocumentError))
        except bad_input.BadInput:
            raise
        except Exception as error:  # a parser bug must not crash-loop every replica
            problem = f"can't be read ({type(error).__name__}: {error})"
            raise interfaces.DocumentError(problem, file=str(self.path)) from error

    async def reread(self) -> bool:
        """Reload the file, and return whether its value changed. Invalid content sets `problem` and keeps the old value."""
        before, previous_problem = self.value, self.problem
        try:
            self.text, self.value = await asyncio.to_thread(self._read)
        except bad_input.BadInput as error:
            self.problem = str(error)
            if self.problem != previous_problem:
                log.warning("document refused", problem=self.problem)
            return False
        self.problem = ""
        if previous_problem or self.value != before:
            log.info("document in force", kind=self.kind.name, file=str(self.path))
        return bool(self.value != before)

    def _read(self) -> tuple[str, Any]:
        text = document.read_text(self.path, interfaces.DocumentError)
        return text, self.value if text == self.text else self.parse(text)


@dataclass(slots=True, eq=False)
class Files:
    """The configuration files of a scheduler process, retained across leadership changes."""

    namespace: str = ""
    by_kind: dict[interfaces.Kind[Any], File] = field(default_factory=dict)

    @classmethod
    def of(cls, settings: Mapping[str, Any]) -> Files:
        """Collect the reloadable configuration files that the scheduler's settings name, without reading them yet."""
        given = (kind for kind in registry.KINDS if kind.option and kind.is_file(settings[kind.option]))
        return cls(settings["namespace"], {kind: File(kind, Path(settings[kind.option])) for kind in given})

    async def begin(self, api: client.Client) -> None:
        """Load all files at startup. For an invalid file, use its last accepted version from the ConfigMap.

        Raises
        ------
        DocumentError
            A file is invalid and has no accepted version. Continuing would drop quotas or misplace gangs.
        """
        for file in self.by_kind.values():
            await file.reread()
        refused = [file for file in self.by_kind.values() if file.problem]
        recorded = (await self._recorded(fenced_client.FencedClient(api, 0)) or {}) if refused else {}
        for file in refused:
            with contextlib.suppress(KeyError, bad_input.BadInput):
                text = recorded[file.kind.option]
                file.text, file.value = text, file.parse(text)
            if file.text is None:
                raise interfaces.DocumentError(file.problem)

    async def follow(
        self, changed: Callable[[interfaces.Kind[Any]], None], leader: fenced_client.FencedClient | None
    ) -> None:
        """Poll the files and call `changed` for each new version. A leader also saves the accepted texts to the ConfigMap."""
        written = await self._recorded(leader) if leader else {}
        failure = ""
        while self.by_kind or written != {}:  # also clears the entries of files that are no longer configured
            wanted = self._record()
            if leader and written is not None and wanted != written:
                try:
                    await leader.patch(self._path(), {"data": dict.fromkeys(written) | wanted})
                    written = wanted
                except (*errors.FAILED, fenced_client.Fenced) as error:
                    if str(error) != failure:
                        failure = str(error)
                        log.warning("accepted documents not recorded", configmap=RECORD, problem=failure)
            await asyncio.sleep(REREAD_S)
            if leader and written is None:
                written = await self._recorded(leader)
            for kind, file in self.by_kind.items():
                if await file.reread():
                    changed(kind)

    def _record(self) -> dict[str, str]:
        texts = {kind.option: file.text or "" for kind, file in self.by_kind.items()}
        return texts | {kind.option + PROBLEM: file.problem for kind, file in self.by_kind.items() if file.problem}

    async def _recorded(self, api: fenced_client.FencedClient) -> dict[str, str] | None:
        """Return the ConfigMap's entries, or None if it can't be read."""
        try:
            return dict((await errors.ignore_not_found(api.get(self._path())) or {}).get("data") or {})
        except errors.FAILED as error:
            log.warning("accepted documents not read", configmap=RECORD, problem=str(error))
            return None

    def _path(self) -> str:
        return paths.of("v1", "configmaps", self.namespace, RECORD)
