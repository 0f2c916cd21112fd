"""Changes the metadata of an object in protobuf, and leaves every other byte as it is.

The opaque config of a ResourceClaim is stored as its author wrote it, and may not change. Each write in JSON encodes it anew,
so the API server refuses all of these where the author left a space or did not sort the keys.
"""

from collections.abc import Iterator, Mapping, Sequence

CONTENT = "application/vnd.kubernetes.protobuf"

MAGIC = b"k8s\x00"

RAW, METADATA = 2, 1
"""Numbers of the object in its envelope, and of the metadata in the object."""

VERSION, ANNOTATIONS, FINALIZERS = 6, 12, 14
"""Numbers in the metadata."""

NUMBER, BYTES = 0, 2
"""The only wire types of these three messages."""


def changed(body: bytes, version: str, annotations: Mapping[str, str], finalizers: Sequence[str]) -> bytes:
    """Return an object with other annotations and finalizers, to be written over a version.

    Raises
    ------
    ValueError
        It is no object in protobuf.
    """
    if not body.startswith(MAGIC):
        raise ValueError("the API server did not answer in protobuf")
    envelope = body[len(MAGIC) :]
    item = _value(envelope, RAW)
    entries = (_field(1, key.encode()) + _field(2, text.encode()) for key, text in annotations.items())
    values = {
        VERSION: [version.encode()],
        ANNOTATIONS: list(entries),
        FINALIZERS: [name.encode() for name in finalizers],
    }
    metadata = _with(_value(item, METADATA), values)
    return MAGIC + _with(envelope, {RAW: [_with(item, {METADATA: [metadata]})]})


def _value(message: bytes, number: int) -> bytes:
    value = next((value for each, value, _ in _fields(message) if each == number), None)
    if value is None:
        raise ValueError(f"a message in protobuf lacks its field {number}")
    return value


def _with(message: bytes, values: Mapping[int, Sequence[bytes]]) -> bytes:
    """Return a message with other values of some fields; their order means nothing."""
    others = (whole for number, _, whole in _fields(message) if number not in values)
    return b"".join((*others, *(_field(number, value) for number, several in values.items() for value in several)))


def _fields(message: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the number and the value of each field, and all its bytes."""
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
    """Return a number of seven bits in each byte, and where it ends."""
    number = 0
    for place, byte in enumerate(message[at : at + 10]):
        number |= (byte & 0x7F) << 7 * place
        if byte < 0x80:
            return number, at + place + 1
    raise ValueError(f"a message in protobuf is broken at byte {at}")


def _field(number: int, value: bytes) -> bytes:
    return _written(number << 3 | BYTES) + _written(len(value)) + value


def _written(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _written(number >> 7)
