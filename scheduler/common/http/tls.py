"""The server's certificate, read again when its files change: cert-manager renews them while the scheduler runs."""

import os
import ssl
from dataclasses import dataclass, field
from pathlib import Path

import structlog

from scheduler.common import bad_input

type Stamp = tuple[tuple[int, int, int], ...]

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Tls:
    """Files of the server's certificate; with `client_ca` a client must show a certificate signed by it."""

    certificate: Path
    key: Path
    client_ca: Path | None = None

    def files(self) -> tuple[Path, ...]:
        """Return the paths of the certificate, the key and, if configured, the client CA."""
        return (self.certificate, self.key, *((self.client_ca,) if self.client_ca is not None else ()))

    def read(self) -> ssl.SSLContext:
        """Load the files into a new server SSL context.

        Raises `BadInput` if a file is missing or malformed, or the key does not match the certificate.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.set_alpn_protocols(["http/1.1"])
        self._load(context)
        if self.client_ca is not None:
            context.verify_mode = ssl.CERT_REQUIRED
            # Resumed sessions are not verified against a new CA. TLS 1.3 without tickets never resumes; 1.2 would by
            # ID.
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.num_tickets = 0
        return context

    def _load(self, context: ssl.SSLContext) -> None:
        file, remedy = self.certificate, f"give a PEM certificate, with its key in {self.key}"
        try:
            context.load_cert_chain(file, self.key)
            if self.client_ca is not None:
                file, remedy = self.client_ca, "give the PEM certificate of the CA that signs client certificates"
                context.load_verify_locations(file)
        except OSError as error:
            raise bad_input.BadInput(f"can't be used for TLS: {error}", file=str(file), remedy=remedy) from None


@dataclass(slots=True, eq=False)
class Renewed:
    """A server SSL context that reloads when its certificate files change.

    Each handshake stats the files, which takes microseconds. If they cannot be loaded, for example in mid-update, the
    last good context stays in use and the next handshake retries.
    """

    tls: Tls
    newest: ssl.SSLContext = field(init=False)
    _stamp: Stamp = field(init=False)
    _logged: str = ""

    def __post_init__(self) -> None:
        self._stamp, self.newest = (), self.tls.read()  # without a stamp the first handshake reads once more

    def context(self) -> ssl.SSLContext:
        """Return the context to listen with. It switches each handshake to the latest certificate."""
        first = self.newest
        first.sni_callback = self._handshake
        return first

    def refresh(self) -> None:
        """Read the files again if they have changed."""
        try:
            # The stamp comes first: what is written while we read is read once more at the next handshake.
            stamp = self._stamps()
            if stamp == self._stamp:
                return
            self.newest, self._stamp = self.tls.read(), stamp
        except (OSError, bad_input.BadInput) as error:
            self._warn(str(error))
            return
        self._logged = ""
        log.info("certificate read", file=str(self.tls.certificate))

    def _handshake(self, connection: ssl.SSLSocket | ssl.SSLObject, _name: str | None, _first: ssl.SSLContext) -> None:
        self.refresh()
        connection.context = self.newest

    def _stamps(self) -> Stamp:
        stats = [os.stat(path) for path in self.tls.files()]
        return tuple((stat.st_ino, stat.st_mtime_ns, stat.st_size) for stat in stats)

    def _warn(self, problem: str) -> None:
        if problem != self._logged:
            self._logged = problem
            log.warning("certificate not read", file=str(self.tls.certificate), problem=problem)
