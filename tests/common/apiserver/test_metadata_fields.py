"""Metadata is changed in protobuf as Google's library would read it, and nothing else is."""

import contextlib
import random

import pytest
from google.protobuf import empty_pb2, unknown_fields

from scheduler.common.apiserver import errors
from scheduler.common.apiserver.wire import metadata_fields, protobuf_fields


def fields(message):
    read = unknown_fields.UnknownFieldSet(empty_pb2.Empty.FromString(message))
    return sorted(((each.field_number, each.data) for each in read), key=lambda each: each[0])


def claim(draw):
    spec, field = draw.randbytes(draw.choice((0, 5, 127, 128, 20000))), protobuf_fields.field
    generation = b"\x38\xac\x02"
    metadata = field(1, b"name") + field(6, b"7") + generation + field(12, field(1, b"old")) + field(14, b"old")
    return spec, b"k8s\x00" + field(1, b"kind") + field(2, field(1, metadata) + field(2, spec)) + field(4, b"")


@pytest.mark.parametrize("seed", range(20))
def test_only_the_version_annotations_and_finalizers_change(seed):
    draw = random.Random(seed)
    spec, body = claim(draw)
    text, finalizers = "é" * draw.randrange(200), ["a/b", "c/d"][: draw.randrange(3)]
    kind, (_, item), empty = fields(metadata_fields.changed(body, "8", {"key": text}, finalizers)[4:])
    (_, metadata), same = fields(item)
    name, version, generation, (_, note), *rest = fields(metadata)
    assert (kind, empty, same) == ((1, b"kind"), (4, b""), (2, spec))
    assert (name, version, generation) == ((1, b"name"), (6, b"8"), (7, 300))
    assert fields(note) == [(1, b"key"), (2, text.encode())]
    assert rest == [(14, each.encode()) for each in finalizers]


@pytest.mark.parametrize("seed", range(20))
def test_broken_bytes_raise_nothing_but_a_value_error(seed):
    draw = random.Random(seed)
    _, body = claim(draw)
    with pytest.raises(ValueError, match="protobuf"):
        metadata_fields.changed(body[:-3], "8", {}, [])
    for _ in range(100):
        broken = bytearray(body[: draw.randrange(1, 80)])
        broken[draw.randrange(len(broken))] = draw.randrange(256)
        with contextlib.suppress(ValueError):
            metadata_fields.changed(bytes(broken), "8", {}, [])


def test_a_refusal_in_protobuf_is_reported_in_its_words():
    field = protobuf_fields.field
    status = (
        field(1, b"")
        + field(2, b"Failure")
        + field(3, b'claim "a" not found')
        + field(4, b"NotFound")
        + b"\x30\x94\x03"
    )
    body = b"k8s\x00" + field(1, b"kind") + field(2, status)
    assert str(errors.from_response(404, {}, body)) == '404 NotFound: claim "a" not found'
    assert all(errors.from_response(404, {}, body[:size]).missing for size in range(len(body)))
