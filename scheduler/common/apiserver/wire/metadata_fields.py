"""Changes the metadata of an object in protobuf, and leaves every other byte as it is.

The opaque config of a ResourceClaim is stored as its author wrote it, and may not change. Each write in JSON encodes it anew,
so the API server refuses all of these where the author left a space or did not sort the keys.
"""

from collections.abc import Mapping, Sequence

from scheduler.common.apiserver.wire import protobuf_fields

CONTENT = "application/vnd.kubernetes.protobuf"

MAGIC = protobuf_fields.MAGIC

RAW, METADATA = protobuf_fields.RAW, 1
"""Numbers of the object in its envelope, and of the metadata in the object."""

VERSION, ANNOTATIONS, FINALIZERS = 6, 12, 14
"""Numbers in the metadata."""


def changed(body: bytes, version: str, annotations: Mapping[str, str], finalizers: Sequence[str]) -> bytes:
    """Return an object with other annotations and finalizers, to be written over a version.

    Raises
    ------
    ValueError
        It is no object in protobuf.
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
