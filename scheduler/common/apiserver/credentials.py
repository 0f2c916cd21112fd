"""Client credentials: a static header, a rotating token file, or an exec credential plugin."""

import asyncio
import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

import aiohttp
import orjson

from scheduler.common.apiserver import timestamps

REREAD_S = 60.0  # the kubelet rotates pod tokens long before they expire
MAX_TOKEN = 64 * 1024
PROGRAM_S = 60.0
LEEWAY_S = 10.0  # a credential is refreshed this long before it expires
AGAIN_S = 5.0  # minimum interval between runs of a plugin whose credentials are rejected
VERSIONS = ("client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1")


class CredentialError(aiohttp.ClientError):
    """A credential could not be obtained. The message names the token file or plugin, and the problem.

    Callers treat this like an unreachable server, because both may be transient.
    """


class Credentials(Protocol):
    """Gives the value of the header ``Authorization``."""

    async def header(self) -> str:
        """Return the `Authorization` header value, or "" to omit the header. Raises `CredentialError`."""


@dataclass(frozen=True, slots=True)
class FixedHeader:
    """Static credentials: an `Authorization` header that never changes."""

    value: str = ""

    async def header(self) -> str:
        return self.value


@dataclass(slots=True)
class TokenFile:
    """A bearer token re-read from a file every `REREAD_S`. If a read fails, the last token stays in use."""

    path: Path
    _token: str = ""
    _read_at: float = float("-inf")

    async def header(self) -> str:
        if time.monotonic() - self._read_at >= REREAD_S:
            self._read()
        return f"Bearer {self._token}"

    def forget(self) -> None:
        """Read the file again for the next request."""
        self._read_at = float("-inf")

    def _read(self) -> None:
        try:
            with self.path.open("rb") as file:
                token = file.read(MAX_TOKEN + 1).decode().strip()
            if not token or len(token) > MAX_TOKEN:
                raise CredentialError(f"token file {self.path}: empty, or longer than {MAX_TOKEN} bytes")
        except (OSError, UnicodeDecodeError, CredentialError) as error:
            if not self._token:
                raise CredentialError(f"token file {self.path} cannot be used: {error}") from error
            return
        self._token, self._read_at = token, time.monotonic()


@dataclass(frozen=True, slots=True)
class PluginCredential:
    """An exec plugin's output: a token or a client certificate and key (PEM), and the expiry in Unix time."""

    token: str = ""
    certificate: str = ""
    key: str = ""
    until_s: float = float("inf")


@dataclass(slots=True)
class Program:
    """A kubeconfig `exec` credential plugin, which is run again when its credential expires or is rejected.

    The official client's runner is not used: it blocks, can't stop a plugin that hangs, and loses its error on a
    terminal. `cluster` is `ExecCredential.spec.cluster`, for plugins with `provideClusterInfo`.
    """

    argv: Sequence[str]
    version: str
    variables: Mapping[str, str] = field(default_factory=dict)
    cluster: Mapping[str, Any] | None = None
    _given: PluginCredential | None = None
    _ran_at: float = float("-inf")
    _running: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def header(self) -> str:
        token = (await self.given()).token
        return f"Bearer {token}" if token else ""

    async def given(self) -> PluginCredential:
        """Return the cached credential, first running the plugin if it is missing or about to expire."""
        async with self._running:  # concurrent requests share one run
            if self._given is None or time.time() > self._given.until_s - LEEWAY_S:
                self._given = given(await self._run(), self.version, self.argv[0])
                self._ran_at = time.monotonic()
            return self._given

    def forget(self) -> None:
        """Discard the cached credential after a rejection, unless the plugin ran within the last `AGAIN_S`."""
        if time.monotonic() - self._ran_at >= AGAIN_S:
            self._given = None

    async def _run(self) -> bytes:
        spec: dict[str, Any] = {"interactive": False}
        if self.cluster is not None:
            spec["cluster"] = self.cluster
        info = {"apiVersion": self.version, "kind": "ExecCredential", "spec": spec}
        environment = os.environ | dict(self.variables) | {"KUBERNETES_EXEC_INFO": orjson.dumps(info).decode()}
        pipe = asyncio.subprocess.PIPE
        try:
            child = await asyncio.create_subprocess_exec(*self.argv, env=environment, stdout=pipe, stderr=pipe)
        except OSError as error:
            raise CredentialError(f"exec plugin {self.argv[0]} cannot be run: {error.strerror}") from error
        try:
            async with asyncio.timeout(PROGRAM_S):
                stdout, complained = await child.communicate()
        except TimeoutError as error:
            child.kill()
            await child.wait()
            raise CredentialError(f"exec plugin {self.argv[0]} did not answer within {PROGRAM_S:.0f} s") from error
        if child.returncode:
            text = complained[-500:].decode(errors="replace").strip()
            raise CredentialError(f"exec plugin {self.argv[0]} ended with {child.returncode}: {text}")
        return stdout


async def pair(own: Credentials) -> tuple[str, str]:
    """Return the client certificate and key (PEM) that a plugin gives now, "" for none."""
    if not isinstance(own, Program):
        return "", ""
    latest = await own.given()
    return latest.certificate, latest.key


async def renewed(own: Credentials, refused: tuple[str, str]) -> bool:
    """Refresh credentials after a 401, and return whether they now differ from `refused` (header, certificate)."""
    if isinstance(own, Program | TokenFile):
        if (await own.header(), (await pair(own))[0]) == refused:
            own.forget()
        return (await own.header(), (await pair(own))[0]) != refused
    return False


def given(stdout: bytes, version: str, name: str) -> PluginCredential:
    """Read the ``ExecCredential`` that a program printed."""
    try:
        document: Any = orjson.loads(stdout)
        status = document["status"]
        if document["apiVersion"] != version:
            raise CredentialError(f"exec plugin {name}: apiVersion is {document['apiVersion']!r}, not {version!r}")
        result = PluginCredential(
            str(status.get("token") or ""),
            str(status.get("clientCertificateData") or ""),
            str(status.get("clientKeyData") or ""),
            _seconds(status.get("expirationTimestamp")),
        )
    except (orjson.JSONDecodeError, KeyError, TypeError, AttributeError, ValueError) as error:
        raise CredentialError(f"exec plugin {name}: its output is not an ExecCredential with a status") from error
    if not (result.token or (result.certificate and result.key)):
        raise CredentialError(f"exec plugin {name}: status has neither a token nor a certificate with its key")
    return result


def _seconds(stamp: str | None) -> float:
    return timestamps.seconds(stamp) if stamp else float("inf")
