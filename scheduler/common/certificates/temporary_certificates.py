"""TLS for a server that must not share a key with others, such as the driver on each node."""

import datetime
import ssl
import tempfile
from pathlib import Path

from scheduler.common.http import tls


def server_context(name: str) -> ssl.SSLContext:
    """Return a context with a new key, which encrypts connections but does not prove who the server is."""
    from scheduler.common.certificates import authorities  # cryptography is loaded only where it is used

    signed = authorities.self_signed(name, datetime.datetime.now(datetime.UTC))
    with tempfile.NamedTemporaryFile() as file:  # `ssl` reads keys only from files
        file.write(signed.certificate_pem + signed.key_pem)
        file.flush()
        return tls.Tls(Path(file.name), Path(file.name)).read()
