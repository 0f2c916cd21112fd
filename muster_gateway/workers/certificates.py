"""Certificates of the servers: files that change while the program runs, or a Secret that Muster keeps itself."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Protocol

import grpc
import structlog

from muster_gateway.config import Config
from scheduler.common import admission_names
from scheduler.common.apiserver import client, errors, paths
from scheduler.common.certificates import secrets
from scheduler.common.http import tls

RETRY_S = 2.0

log = structlog.get_logger()

WEBHOOKS = (
    ("mutatingwebhookconfigurations", admission_names.POOLS),
    ("validatingwebhookconfigurations", admission_names.REQUIREMENTS),
    ("validatingwebhookconfigurations", admission_names.APPROVALS),
)
"""What `muster-gateway policy manifests` registers."""


@contextlib.asynccontextmanager
async def supplied(config: Config, api: client.Client | None) -> AsyncIterator[Config]:
    """Yield the settings with files of certificates, which are kept valid meanwhile.

    Without `tls_secret` these are the settings as they are.
    """
    if not config.tls_secret or api is None:
        yield config
        return
    folder = Path(config.run_folder) / "tls"
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    keeper = secrets.SecretCertificates(
        api, config.namespace, config.tls_secret, config.service, folder, webhooks=WEBHOOKS
    )
    async with keeper.renewing(RETRY_S):
        yield config.model_copy(update={"tls_certificate": str(folder / "tls.crt"), "tls_key": str(folder / "tls.key")})


async def publish_ca(config: Config, api: client.Client | None) -> None:
    """Copy the CA's certificate into a ConfigMap, until cancelled: gateways must not read the Secret, which has keys."""
    if not config.ca_config_map or not config.tls_certificate or api is None:
        return
    path, problem = paths.of("v1", "configmaps", config.namespace, config.ca_config_map), ""
    while True:
        try:
            data = {"ca.crt": Path(config.tls_certificate).with_name("ca.crt").read_text()}
            present = await api.get(path)
            if present.get("data") != data:
                with contextlib.suppress(errors.Conflict):  # another replica was first
                    await api.replace(path, present | {"data": data})
            problem = ""
        except errors.FAILED as error:
            if str(error) != problem:
                problem = str(error)
                log.warning("the CA is not published", config_map=config.ca_config_map, problem=problem)
        await asyncio.sleep(secrets.LOOK_S)


class Named(Protocol):
    """Settings that name the files of a certificate, "" for none."""

    @property
    def tls_certificate(self) -> str: ...
    @property
    def tls_key(self) -> str: ...
    @property
    def client_ca(self) -> str: ...


def files(config: Named) -> tls.Tls | None:
    """Return the files of the certificate, None where the servers are plain."""
    if not config.tls_certificate:
        return None
    authority = Path(config.client_ca) if config.client_ca else None
    return tls.Tls(Path(config.tls_certificate), Path(config.tls_key), authority)


def listen(server: grpc.aio.Server, host: str, port: int, certificate: tls.Tls | None) -> None:
    """Let a gRPC server listen at a port, which is plain without a certificate."""
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    if certificate is None:
        server.add_insecure_port(address)
    else:
        server.add_secure_port(address, credentials(certificate))


def credentials(certificate: tls.Tls) -> grpc.ServerCredentials:
    """Return credentials for a gRPC server that follow the files: each connection gets what they hold then."""

    def read() -> tuple[bytes, ...]:
        return tuple(path.read_bytes() for path in certificate.files())

    def configuration(content: tuple[bytes, ...]) -> grpc.ServerCertificateConfiguration:
        pair, authority = (content[1], content[0]), content[2] if len(content) > 2 else None
        return grpc.ssl_server_certificate_configuration([pair], authority)

    last = read()

    def fetch() -> grpc.ServerCertificateConfiguration | None:
        """Return what is new; None keeps what is used."""
        nonlocal last
        try:
            content = read()
        except OSError:  # between two files of a renewal
            return None
        if content == last:
            return None
        last = content
        return configuration(content)

    needs_client = certificate.client_ca is not None
    return grpc.dynamic_ssl_server_credentials(configuration(last), fetch, needs_client)  # type: ignore[arg-type]
