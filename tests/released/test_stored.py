"""The tests beside this file rest on `stored.differences` and `schemas.narrowed`."""

import dataclasses

from tests.released import schemas, stored


def test_a_difference_is_seen() -> None:
    @dataclasses.dataclass
    class Row:
        name: str
        parts: tuple[int, ...]
        new: int = 0

    assert list(stored.differences(Row("a", (1, 2)), {"name": "a", "parts": [1, 2]})) == []
    assert list(stored.differences(Row("b", (1,)), {"name": "a", "parts": [1, 2], "old": 1})) == [
        ".name is 'b', it was 'a'",
        ".parts has 1 entries, it had 2",
        ".old is gone",
    ]


def test_a_schema_that_refuses_more_is_seen() -> None:
    was = {
        "properties": {"a": {"type": "string"}, "b": {"enum": [1, 2]}, "c": {"items": {"type": ["string", "number"]}}}
    }
    now = {"properties": {"b": {"enum": [1, 3]}, "c": {"items": {"type": "string"}}, "d": {}}, "required": ["d"]}
    assert list(schemas.narrowed(schemas.outline(was), schemas.outline(was))) == []
    assert list(schemas.narrowed(schemas.outline(now), schemas.outline(was))) == [
        ".d is required",
        ".a is gone",
        ".b takes only [1, 3]",
        ".c.[] takes only ['string']",
    ]
