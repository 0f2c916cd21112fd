"""Receipts prove that a report in the access log is about a request that this installation has allowed.

A worker signs each allowed decision with a key that all replicas share. Envoy keeps the receipt with the decision's other
metadata, and returns it in the access log. Clients never see it. Each worker process also numbers its receipts, so that
`reported_requests` can recognise a repeated report.
"""

import hashlib
import hmac
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

import orjson

from muster_gateway.costs import open_requests

SIGNED = ("decision", "tenant", "pool", "slot", "input", "ticket")
"""The metadata of a decision on which charges and approvals depend."""

VALID_S = 7 * 86_400.0
"""The end of a request that takes longer is not charged. The ledger remembers reported requests for as long."""


class Serial(NamedTuple):
    """Identifies a receipt by the worker process that issued it, and by its number there."""

    issuer: str = ""
    number: int = 0


@dataclass(slots=True, eq=False)
class Receipts:
    """Issues and verifies the receipts of one worker process.

    Attributes
    ----------
    key : bytes
        Empty until the keeper has published it, which it does before it starts a worker.
    """

    key: bytes = field(default=b"", repr=False)
    _issuer: str = field(default_factory=lambda: secrets.token_hex(6))
    _issued: int = 0

    def issue(self, metadata: Mapping[str, str]) -> str:
        """Return the next receipt, for a decision with this metadata."""
        serial = f"{self._issuer}.{self._issued}"
        self._issued += 1
        return f"{serial}.{self._signature(serial, metadata)}"

    def verify(self, receipt: str, metadata: Mapping[str, str], now: float) -> Serial | None:
        """Return the serial of an authorised request, or None for any other."""
        serial, _, signature = receipt.rpartition(".")
        if not self.key or not hmac.compare_digest(signature.encode(), self._signature(serial, metadata).encode()):
            return None
        if open_requests.parse_slot(metadata["slot"]) <= open_requests.slot(now - VALID_S):
            return None
        issuer, _, number = serial.partition(".")
        return Serial(issuer, int(number))

    def _signature(self, serial: str, metadata: Mapping[str, str]) -> str:
        signed = orjson.dumps([serial, *[metadata.get(name, "") for name in SIGNED]])
        return hashlib.blake2b(signed, key=self.key, digest_size=16).hexdigest()
