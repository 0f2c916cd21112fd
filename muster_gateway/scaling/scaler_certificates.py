"""The scaler's certificates, and the copy of the client certificate with which KEDA proves who it is."""

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

import structlog

from muster_gateway.scaling.scaler_settings import ScalerSettings
from muster_gateway.workers import certificates
from scheduler.common.apiserver import client, errors, paths
from scheduler.common.certificates import secrets
from scheduler.common.http import tls

SERVICE = "muster-scaler"

FOR_KEDA = ("ca.crt", "client.crt", "client.key")
"""The entries that KEDA gets. The keys of the CA and of the server stay in Muster's namespace."""

COPY_S = 10.0

log = structlog.get_logger()


@contextlib.asynccontextmanager
async def supplied(settings: ScalerSettings, api: client.Client) -> AsyncIterator[tls.Tls | None]:
    """Yield the certificate files of the port for KEDA, or None for plain text. Generated ones are renewed meanwhile."""
    if settings.tls_certificate or not settings.protect:
        yield certificates.files(settings)
        return
    with tempfile.TemporaryDirectory(prefix="muster-tls-") as name:
        folder = Path(name)
        keeper = secrets.SecretCertificates(
            api,
            settings.namespace,
            settings.tls_secret,
            SERVICE,
            folder,
            webhooks=(),
            client_name="keda",
            more_names=(f"{SERVICE}.{settings.namespace}",),
        )
        async with keeper.renewing(certificates.RETRY_S):
            copying = asyncio.create_task(_keep_copy(settings, api), name="certificate of KEDA")
            try:
                yield tls.Tls(folder / "tls.crt", folder / "tls.key", folder / "ca.crt")
            finally:
                copying.cancel()
                await asyncio.gather(copying, return_exceptions=True)


async def _keep_copy(settings: ScalerSettings, api: client.Client) -> None:
    """Keep the client certificate up to date in KEDA's namespace, the only one from which KEDA shares credentials."""
    source = paths.of("v1", "secrets", settings.namespace, settings.tls_secret)
    target, problem = paths.of("v1", "secrets", *settings.keda_secret.split("/")), ""
    while True:
        try:
            stored, copy = (await api.get(source)).get("data") or {}, await api.get(target)
            data = {name: stored[name] for name in FOR_KEDA if name in stored}
            if copy.get("data") != data:
                await api.replace(target, copy | {"data": data})
            problem = ""
        except errors.FAILED as error:
            if str(error) != problem:
                problem, remedy = str(error), "if you use KEDA, apply deploy/scaler/keda.yaml"
                log.warning(
                    "KEDA has no client certificate", secret=settings.keda_secret, problem=problem, remedy=remedy
                )
        await asyncio.sleep(COPY_S)
