"""Edit the metadata of a protobuf-encoded object, preserving every other byte.

A ResourceClaim's opaque config is immutable and stored verbatim. A JSON write re-encodes it, so the API server rejects
the write if the original had extra whitespace or unsorted keys.
"""

from collections.abc import Mapping, Sequence

from scheduler.common.apiserver.wire import protobuf_fields

CONTENT = "application/vnd.kubernetes.protobuf"

MAGIC = protobuf_fields.MAGIC

RAW, METADATA = protobuf_fields.RAW, 1
"""Protobuf field numbers of the object in its envelope, and of the metadata in the object."""

VERSION, ANNOTATIONS, FINALIZERS = 6, 12, 14
"""Protobuf field numbers in `ObjectMeta`."""


def changed(body: bytes, version: str, annotations: Mapping[str, str], finalizers: Sequence[str]) -> bytes:
    """Return `body` with its resource version, annotations and finalizers replaced.

    Raises `ValueError` if `body` is not a protobuf-encoded object.
    """
    if not body.startswith(MAGIC):
        raise ValueError("the API server did not answer in protobuf")
    field, with_values = protobuf_fields.field, protobuf_fields.with_values
    envelope = body[len(MAGIC) :]
    item = protobuf_fields.value(envelope, RAW)
    entries = (field(1, key.encode()) + field(2, text.encode()) for key, text in annotations.items())
    values = {
        VERSION: [version.encode()],
        ANNOTATIONS: list(entries),
        FINALIZERS: [name.encode() for name in finalizers],
    }
    metadata = with_values(protobuf_fields.value(item, METADATA), values)
    return MAGIC + with_values(envelope, {RAW: [with_values(item, {METADATA: [metadata]})]})
