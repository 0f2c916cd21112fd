"""Where the certificates of a replica's servers come from."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING

import aiohttp
import structlog

from scheduler.common import bad_input
from scheduler.common.apiserver import client, errors
from scheduler.service.config import Config

if TYPE_CHECKING:
    from scheduler.common.certificates import secrets

RETRY_S = 2.0
FIELDS = ("client_ca", "tls_certificate", "tls_key")
"""Settings that name the files of `secrets.FILES`."""

log = structlog.get_logger()


@contextlib.asynccontextmanager
async def supplied(config: Config, api: client.Client) -> AsyncIterator[Config]:
    """Yield the settings with files of certificates, which are kept valid meanwhile.

    Without `tls_secret` these are the settings as they are.
    """
    if not config.tls_secret:
        yield config
        return
    try:
        from scheduler.common.certificates import secrets  # cryptography is loaded only where it is used
    except ModuleNotFoundError as error:
        raise bad_input.BadInput(
            f"--tls-secret needs the package {error.name}", remedy="pip install 'muster-scheduler[scheduler]'"
        ) from None
    with tempfile.TemporaryDirectory(prefix="muster-tls-") as name:
        folder = Path(name)
        keeper = secrets.SecretCertificates(api, config.namespace, config.tls_secret, config.service, folder)
        await _begun(keeper)
        files = {field: str(folder / file) for field, file in zip(FIELDS, secrets.FILES, strict=True)}
        keeping = asyncio.create_task(keeper.keep(), name="certificates")
        try:
            yield config.model_copy(update=files)
        finally:
            keeping.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await keeping


async def _begun(keeper: secrets.SecretCertificates) -> None:
    """Supply the certificates for the first time; an API server that is away or a Secret to come is waited for."""
    while True:
        try:
            return await keeper.supply()
        except (errors.ApiError, LookupError, TimeoutError, OSError, aiohttp.ClientError) as error:
            log.warning("waiting for certificates", problem=str(error) or type(error).__name__)
            await asyncio.sleep(RETRY_S)
