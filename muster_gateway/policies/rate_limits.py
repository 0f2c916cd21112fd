"""Rates, kept in a table that all workers of a replica share.

A bucket holds tokens and fills at a steady rate.
"""

import math
import struct
from dataclasses import dataclass
from pathlib import Path

from muster_gateway import shared_tables

SLOT = struct.Struct("<Qdd")  # key, tokens, time of the last look
TAKEN = struct.Struct("<Q")  # a recent request that took a token; these slots follow the buckets
SLOTS = 1 << 16
PROBES = 8


@dataclass(frozen=True, slots=True)
class Bucket:
    """How many requests may come at once, and how many in a second."""

    size: float
    per_s: float


class RateTable(shared_tables.SharedTable):
    """The buckets by their keys; 24 bytes each.

    Where a key finds no free slot, it takes that of the neighbour that was unused for the longest time. That bucket is
    most likely full again, and a full one limits no request.
    """

    def __init__(self, path: Path) -> None:
        super().__init__(path, (SLOT.size + TAKEN.size) * SLOTS)

    def take(self, key: str, bucket: Bucket, now: float, request_id: str = "") -> float:
        """Take a token and return 0, or return the seconds after which there will be one (infinity for never).

        All retries with one `request_id` take one token together.
        """
        number, (own, request) = shared_tables.number(key), _taken(key, request_id)
        with self:
            if request_id and TAKEN.unpack_from(self._table, own) == (request,):
                return 0.0
            place, tokens = self._find(number, bucket, now)
            SLOT.pack_into(self._table, place, number, tokens - 1 if tokens >= 1 else tokens, now)
            if tokens >= 1:
                TAKEN.pack_into(self._table, own, request)
        if tokens >= 1:
            return 0.0
        return (1 - tokens) / bucket.per_s if bucket.per_s else float("inf")

    def refund(self, key: str, bucket: Bucket, now: float, request_id: str = "") -> None:
        """Put back the token that a request took."""
        number = shared_tables.number(key)
        with self:
            place, tokens = self._find(number, bucket, now)
            SLOT.pack_into(self._table, place, number, tokens + 1, now)
            TAKEN.pack_into(self._table, _taken(key, request_id)[0], 0)

    def add(self, key: str, amount: int, now: float, request_id: str = "") -> bool:
        """Change a count that starts at 0, once for each `request_id`. Return False if it would become negative."""
        number, (own, request) = shared_tables.number(key), _taken(key, request_id)
        with self:
            if request_id and TAKEN.unpack_from(self._table, own) == (request,):
                return True
            place, found = self._find(number, Bucket(math.inf, 0.0), now)
            count = amount + (0 if found == math.inf else found)
            if count >= 0:
                SLOT.pack_into(self._table, place, number, count, now)
                TAKEN.pack_into(self._table, own, request)
        return count >= 0

    def _find(self, number: int, bucket: Bucket, now: float) -> tuple[int, float]:
        """Return the place of a bucket and its tokens."""
        oldest, longest = 0, -1.0
        for step in range(PROBES):
            place = (number + step) % SLOTS * SLOT.size
            key, tokens, seen = SLOT.unpack_from(self._table, place)
            if key == number:
                return place, min(bucket.size, tokens + max(0.0, now - seen) * bucket.per_s)
            quiet = now - seen if key else float("inf")
            if quiet > longest:
                oldest, longest = place, quiet
        return oldest, bucket.size


def _taken(key: str, request_id: str) -> tuple[int, int]:
    """Return where a request is noted, and its number."""
    number = shared_tables.number(f"{key} {request_id}")
    return SLOT.size * SLOTS + number % SLOTS * TAKEN.size, number
