"""The tolerant decoder, against the standard library and a plain model of what it may change."""

import json
import random

import pytest

from scheduler.common import object_json
from tests.support import raw_values

TEXTS = ("", "]}", '"[', "\\", '\\"{', "é\n", "\U0001f600")


def nested(draw: random.Random, levels: int) -> object:
    value: object = draw.choice((*TEXTS, 1, -2.5, None, True, 2**64 - 1))
    for _ in range(levels):
        other = draw.choice((*TEXTS, [[]], {"]": {}}))
        value = draw.choice(([value], [other, value, other], {"a": value}, {draw.choice(TEXTS): other, "z": value}))
    return value


def cut(value: object, levels: int) -> object:
    if not isinstance(value, dict | list):
        return value
    if not levels:
        return None
    if isinstance(value, list):
        return [cut(each, levels - 1) for each in value]
    return {key: cut(each, levels - 1) for key, each in value.items()}


@pytest.mark.parametrize("seed", range(5))
def test_exactly_the_levels_past_the_limit_are_dropped(seed):
    draw = random.Random(seed)
    for levels in (*range(94, 116), 260):
        item = {"spec": nested(draw, levels), "status": nested(draw, 3)}
        text = json.dumps(item, indent=draw.choice((None, 1)), ensure_ascii=draw.random() < 0.5)
        read = object_json.loads(text.encode())
        assert read == cut(item, object_json.MAX_DEPTH)
        assert isinstance(read, object_json.Partial) == (read != item)
        assert json.loads(pruned := object_json.pruned(text)) == cut(item, object_json.PARSED_DEPTH)
        assert pruned.count("\n") == text.count("\n")


@pytest.mark.parametrize("value", raw_values.UNREADABLE.values(), ids=raw_values.UNREADABLE)
def test_the_rest_of_an_object_is_kept_and_managed_fields_do_not_count(value):
    read = object_json.loads(b'{"spec":{"odd":%s,"n":7},"status":"\xc3\xa9"}' % value)
    assert (read["spec"]["n"], read["status"]) == (7, "é") and read.problem.startswith("the field spec.odd")
    assert type(object_json.loads(b'{"metadata":{"managedFields":[%s]}}' % value)) is dict


@pytest.mark.parametrize("text", [b"", b"{", b"[" * 5000, b'"' + b"[" * 5000, b"]" * 200 + b"[" * 5000, b"\xff"])
def test_what_is_no_json_is_a_value_error(text):
    with pytest.raises(ValueError):
        object_json.loads(text)
