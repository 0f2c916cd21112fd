"""Reads and writes single fields of the API server's objects in protobuf, without their schemas."""

from collections.abc import Iterator, Mapping, Sequence

MAGIC = b"k8s\x00"

RAW = 2
"""The field number of the object in its `runtime.Unknown` envelope."""

MESSAGE, REASON = 3, 4
"""Field numbers in a `Status`."""

NUMBER, BYTES = 0, 2
"""Varint and length-delimited: the only wire types in the messages that are read here."""


def status(body: bytes) -> dict[str, str]:
    """Return the message and reason of a protobuf `Status`, or an empty dict if `body` is not one."""
    try:
        item = value(body[len(MAGIC) :], RAW) if body.startswith(MAGIC) else b""
        return {"message": value(item, MESSAGE).decode(), "reason": value(item, REASON).decode()}
    except ValueError:
        return {}


def value(message: bytes, number: int) -> bytes:
    """Return the first value of a field; raise ValueError without one."""
    first = next((own for each, own, _ in _split(message) if each == number), None)
    if first is None:
        raise ValueError(f"a message in protobuf lacks its field {number}")
    return first


def with_values(message: bytes, values: Mapping[int, Sequence[bytes]]) -> bytes:
    """Return `message` with the fields in `values` replaced. They move to the end, as field order is irrelevant."""
    others = (whole for number, _, whole in _split(message) if number not in values)
    return b"".join((*others, *(field(number, each) for number, several in values.items() for each in several)))


def _split(message: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield (field number, payload, complete encoding) for each field of a protobuf message."""
    at = 0
    while at < len(message):
        key, start = _number(message, at)
        size, start = _number(message, start)
        end = start + size if key & 7 == BYTES else start
        if key & 7 not in (NUMBER, BYTES) or end > len(message):
            raise ValueError(f"a message in protobuf is broken at byte {at}")
        yield key >> 3, message[start:end], message[at:end]
        at = end


def _number(message: bytes, at: int) -> tuple[int, int]:
    """Decode the varint at offset `at`. Return its value and the offset after it."""
    number = 0
    for place, byte in enumerate(message[at : at + 10]):
        number |= (byte & 0x7F) << 7 * place
        if byte < 0x80:
            return number, at + place + 1
    raise ValueError(f"a message in protobuf is broken at byte {at}")


def field(number: int, content: bytes) -> bytes:
    """Encode a length-delimited protobuf field."""
    return _written(number << 3 | BYTES) + _written(len(content)) + content


def _written(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _written(number >> 7)
