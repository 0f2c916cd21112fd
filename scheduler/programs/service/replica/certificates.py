"""Provides the TLS certificates for a replica's servers."""

import contextlib
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

from scheduler.common import bad_input
from scheduler.common.apiserver import client
from scheduler.programs.service.config import Config

RETRY_S = 2.0
FIELDS = ("client_ca", "tls_certificate", "tls_key")
"""Settings that name the files of `secrets.FILES`."""


@contextlib.asynccontextmanager
async def supplied(config: Config, api: client.Client) -> AsyncIterator[Config]:
    """Yield the config with the paths of certificates from `tls_secret`, and renew them while the context is open.

    Without `tls_secret`, the config is yielded unchanged.
    """
    if not config.tls_secret:
        yield config
        return
    try:
        from scheduler.common.certificates import secrets  # cryptography is loaded only where it is used
    except ModuleNotFoundError as error:
        raise bad_input.BadInput(
            f"--tls-secret needs the package {error.name}",
            remedy="in a clone of Muster, run: pip install '.[scheduler]'",
        ) from None
    with tempfile.TemporaryDirectory(prefix="muster-tls-") as name:
        folder = Path(name)
        keeper = secrets.SecretCertificates(api, config.namespace, config.tls_secret, config.service, folder)
        files = {field: str(folder / file) for field, file in zip(FIELDS, secrets.FILES, strict=True)}
        async with keeper.renewing(RETRY_S):
            yield config.model_copy(update=files)
