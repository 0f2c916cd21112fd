"""Copies of objects, which every write needs several of."""

import orjson


def deep[Value](value: Value) -> Value:
    """Copy what JSON can hold, many times as fast as `copy.deepcopy`."""
    copied: Value = orjson.loads(orjson.dumps(value))
    return copied
