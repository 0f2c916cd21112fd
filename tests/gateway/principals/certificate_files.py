"""The certificate files of a workload."""

from collections.abc import Sequence
from pathlib import Path

from cryptography.hazmat.primitives import serialization

from tests.gateway.principals.authorities import Domain, Form

SUBJECT = 'a "quoted", name; with \\ everything=1'


def write(folder: Path, name: str, domain: Domain, uris: Sequence[str]) -> tuple[Path, Path]:
    """Write certificates and key of a workload."""
    key, chain = domain.workload(Form(uris, begins=domain.now - 60, ends=domain.now + 3600), SUBJECT)
    paths = folder / f"{name}.pem", folder / f"{name}.key"
    pem = serialization.Encoding.PEM
    paths[0].write_bytes(b"".join(part.public_bytes(pem) for part in chain))
    paths[1].write_bytes(key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    return paths
