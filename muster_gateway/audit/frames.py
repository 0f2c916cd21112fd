"""Records in a journal: each with its length and checksum, so that a write that was cut short is recognised.

A frame begins with a byte that UTF-8 never has, so that a reader finds the next one behind damaged bytes.
"""

import struct
import zlib
from dataclasses import dataclass

MARK = b"\xffrec"
HEADER = struct.Struct("<4sII")


@dataclass(frozen=True, slots=True)
class Frames:
    """The records decoded from a part of a journal file.

    Attributes
    ----------
    end : int
        Behind the last whole record, in bytes from the beginning of the part.
    damaged : int
        Bytes before `end` that belong to no whole record.
    """

    records: list[bytes]
    end: int
    damaged: int


def encode(record: bytes) -> bytes:
    """Return a record as it stands in a journal."""
    return HEADER.pack(MARK, len(record), zlib.crc32(record)) + record


def decode(part: bytes) -> Frames:
    """Return the whole records of a part.

    Bytes that are no record are passed over only if a whole record follows; else they may still be on their way.
    """
    records: list[bytes] = []
    place = end = damaged = 0
    while (place := part.find(MARK, place)) >= 0:
        record = _record(part, place)
        if record is None:
            place += 1
            continue
        records.append(record)
        damaged += place - end
        place = end = place + HEADER.size + len(record)
    return Frames(records, end, damaged)


def _record(part: bytes, place: int) -> bytes | None:
    """Return the record whose frame begins at a place, None where it isn't whole."""
    if place + HEADER.size > len(part):
        return None
    _, length, checksum = HEADER.unpack_from(part, place)
    start = place + HEADER.size
    record = part[start : start + length]
    return record if len(record) == length and zlib.crc32(record) == checksum else None
