"""Tokens and proofs that count once, kept in a table that all workers of a replica share.

An entry is free again when what it stands for has expired. None is given up before, since its token would count a second
time.
"""

import struct
from pathlib import Path

from muster_gateway import shared_tables
from muster_gateway.principals.principals import UnknownPrincipal

SLOT = struct.Struct("<QdQ")  # number of the token, end of its time, number of the request that used it
SLOTS = 1 << 18
PROBES = 128


class UsedTokens(shared_tables.SharedTable):
    """The tokens by their names; 24 bytes each."""

    def __init__(self, path: Path) -> None:
        super().__init__(path, SLOT.size * SLOTS)

    def take(self, name: str, until: float, now: float, request_id: str = "") -> None:
        """Return if a token is used for the first time, or in a retry of that request; `until` is when it expires.

        Raises
        ------
        UnknownPrincipal
        """
        number, request = shared_tables.number(name), shared_tables.number(request_id)
        free = -1
        with self:
            for step in range(PROBES):
                place = (number + step) % SLOTS * SLOT.size
                known, end, user = SLOT.unpack_from(self._table, place)
                if known == number and now < end:
                    if request_id and user == request:
                        return
                    raise UnknownPrincipal("replayed", "the token or its proof is single-use, and was used already")
                if free < 0 and now >= end:
                    free = place
                if not known:
                    break
            if free < 0:
                raise UnknownPrincipal("keys-away", "too many single-use tokens are in use")
            SLOT.pack_into(self._table, free, number, until, request)
