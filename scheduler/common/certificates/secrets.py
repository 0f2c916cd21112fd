"""Store the certificates in a Secret, and distribute them to local files and webhook configurations."""

import asyncio
import base64
import contextlib
import datetime
import re
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import structlog

from scheduler.common import files
from scheduler.common.apiserver import client, errors, paths
from scheduler.common.certificates import authorities

WEBHOOKS = paths.ADMISSION, "mutatingwebhookconfigurations"
LOOK_S = 60.0
"""The reconciliation interval. A re-applied webhook configuration lacks its `caBundle` for up to this long."""

log = structlog.get_logger()

FILES = ("ca.crt", "tls.crt", "tls.key")


class MissingSecret(LookupError):
    """There is no Secret to keep the certificates in."""


def certificates_of(data: Mapping[str, str]) -> authorities.Certificates:
    """Parse the Secret's `data`. Missing or corrupt certificates are omitted, so that they get reissued."""
    trusted, keys = _blocks(data, "ca.crt"), _blocks(data, "ca.key")
    pairs = [_pair(certificate, key) for certificate, key in zip(trusted, keys, strict=False)]
    signed = {name: _pair(_decoded(data, f"{name}.crt"), _decoded(data, f"{name}.key")) for name in ("tls", "client")}
    return authorities.Certificates(tuple(pair for pair in pairs if pair), signed["tls"], signed["client"])


def data_of(certificates: authorities.Certificates) -> dict[str, str]:
    """Encode the certificates and keys as a Secret's `data`."""
    texts = {
        "ca.crt": certificates.trusted_pem,
        "ca.key": b"".join(authority.key_pem for authority in certificates.authorities),
    }
    for name, signed in (("tls", certificates.server), ("client", certificates.client)):
        if signed is not None:
            texts |= {f"{name}.crt": signed.certificate_pem, f"{name}.key": signed.key_pem}
    return {name: base64.b64encode(text).decode() for name, text in texts.items()}


def _blocks(data: Mapping[str, str], name: str) -> list[bytes]:
    """Decode the Secret's data entry `name`, and split it into PEM blocks."""
    return re.findall(rb"-----BEGIN [^-]+-----.*?-----END [^-]+-----\n?", _decoded(data, name), re.DOTALL)


def _decoded(data: Mapping[str, str], name: str) -> bytes:
    try:
        return base64.b64decode(data.get(name, ""))
    except ValueError:
        return b""


def _pair(certificate: bytes, key: bytes) -> authorities.Signed | None:
    try:
        return authorities.Signed.from_pem(certificate, key)
    except ValueError, TypeError:
        return None


@dataclass(slots=True, eq=False)
class SecretCertificates:
    """Renews the certificates in a Secret, writes them to files, and injects the CA bundle into webhooks.

    Every replica does this. The first write wins, and the other replicas read its result.

    Attributes
    ----------
    service
        The name of the Service, and of the MutatingWebhookConfiguration that calls it.
    folder
        The directory for the server's certificate files.
    webhooks
        (plural resource, name) of each webhook configuration to update, instead of the one named `service`.
    client_name
        The name in the client certificate.
    more_names
        Further DNS names of the server.
    """

    api: client.Client
    namespace: str
    secret: str
    service: str
    folder: Path
    now: Callable[[], datetime.datetime] = lambda: datetime.datetime.now(datetime.UTC)
    webhooks: Sequence[tuple[str, str]] | None = None
    client_name: str = authorities.KUBE_SCHEDULER
    more_names: Sequence[str] = ()

    @contextlib.asynccontextmanager
    async def renewing(self, retry_s: float) -> AsyncIterator[None]:
        """Retry until the certificate files are written, then renew them in the background until the context exits."""
        while True:
            try:
                await self.supply()
                break
            except (*errors.FAILED, LookupError) as error:
                log.warning("waiting for certificates", problem=str(error) or type(error).__name__)
                await asyncio.sleep(retry_s)
        renewal = asyncio.create_task(self.keep(), name="certificates")
        try:
            yield
        finally:
            renewal.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await renewal

    async def keep(self) -> None:
        """Reconcile the certificates every `LOOK_S` until cancelled. Failures are logged and retried."""
        while True:
            await asyncio.sleep(LOOK_S)
            try:
                await self.supply()
            except (*errors.FAILED, MissingSecret) as error:
                log.warning("certificates not checked or renewed", secret=self._where, problem=str(error))

    async def supply(self) -> None:
        """Renew expiring certificates, write the server's files, and update the webhooks' `caBundle`.

        Raises
        ------
        MissingSecret
            The Secret does not exist. Muster does not create it, because RBAC cannot limit `create` to one name.
        """
        data = await self._current()
        self._write(data)
        await self._entrust(data["ca.crt"])

    async def _current(self) -> dict[str, str]:
        """Return the Secret's data, after renewing and storing the certificates if necessary."""
        path = paths.of("v1", "secrets", self.namespace, self.secret)
        names = [
            f"{self.service}.{self.namespace}.svc",
            f"{self.service}.{self.namespace}.svc.cluster.local",
            "localhost",
            *self.more_names,
        ]
        while True:
            try:
                secret: dict[str, Any] = await self.api.get(path)
            except errors.NotFound:
                raise MissingSecret(f"no Secret {self._where}; create an empty one") from None
            data = secret.get("data") or {}
            stored = certificates_of(data)
            wanted = authorities.renewed(stored, names, self.now(), self.client_name)
            if wanted is stored:
                return data
            secret["data"] = data | data_of(wanted)
            try:
                written = await self.api.replace(path, secret)
            except errors.Conflict:
                continue
            log.info("certificates made", secret=self._where)
            return dict(written["data"])

    def _write(self, data: Mapping[str, str]) -> None:
        """Write the files that have changed.

        The certificate and its key can't be replaced in one step; the server keeps its last good pair in between.
        """
        for name in FILES:
            path, text = self.folder / name, _decoded(data, name)
            if not path.exists() or path.read_bytes() != text:
                files.replace(path, text, durable=False)

    async def _entrust(self, authority: str) -> None:
        """Set `caBundle` to `authority` in each of the webhook configurations that exists."""
        for plural, name in ((WEBHOOKS[1], self.service),) if self.webhooks is None else self.webhooks:
            await self._entrust_one(paths.of(paths.ADMISSION, plural, name=name), name, authority)

    async def _entrust_one(self, path: str, name: str, authority: str) -> None:
        try:
            configuration = await self.api.get(path)
        except errors.NotFound:
            return
        webhooks = configuration.get("webhooks") or []
        stale = [place for place, hook in enumerate(webhooks) if hook["clientConfig"].get("caBundle") != authority]
        if not stale:
            return
        # Test the resource version, because a concurrent edit of the list would invalidate the indices.
        version = {
            "op": "test",
            "path": "/metadata/resourceVersion",
            "value": configuration["metadata"]["resourceVersion"],
        }
        fields = [
            {"op": "add", "path": f"/webhooks/{place}/clientConfig/caBundle", "value": authority} for place in stale
        ]
        try:
            await self.api.patch(path, [version, *fields], client.JSON_PATCH)
        except errors.ApiError as error:
            if error.status not in (409, 422):
                raise
            return  # another replica was first, or the next reconciliation retries
        log.info("webhooks trust the certificates", webhooks=name)

    @property
    def _where(self) -> str:
        return f"{self.namespace}/{self.secret}"
