"""Copies of objects, which every write needs several of."""

from typing import TypeVar

import orjson

Value = TypeVar("Value")


def deep(value: Value) -> Value:
    """Copy what JSON can hold, many times as fast as `copy.deepcopy`."""
    copied: Value = orjson.loads(orjson.dumps(value))
    return copied
