"""Outlines of JSON schemas, for the fields of CRDs and the values of the chart."""

from collections.abc import Iterator
from typing import Any

Outline = dict[str, dict[str, list[Any]]]


def outline(schema: dict[str, Any], path: str = "") -> Outline:
    """Return each field by its path, with its types, the values that it allows, and the fields that it requires."""
    kinds = schema.get("type", [])
    rules = {"type": [kinds] if isinstance(kinds, str) else kinds}
    rules |= {key: schema[key] for key in ("enum", "required") if key in schema}
    fields = {path: rules}
    below = {**schema.get("properties", {}), "[]": schema.get("items"), "*": schema.get("additionalProperties")}
    for name, part in below.items():
        if isinstance(part, dict):
            fields |= outline(part, f"{path}.{name}")
    return fields


def narrowed(now: Outline, was: Outline) -> Iterator[str]:
    """Yield what an earlier schema accepted and today's refuses."""
    for path, before in was.items():
        if path not in now:
            yield f"{path} is gone"
            continue
        for key in ("type", "enum"):
            allowed = now[path].get(key)
            if allowed and not (before.get(key) and all(value in allowed for value in before[key])):
                yield f"{path} takes only {allowed}"
        for name in now[path].get("required", ()):
            if name not in before.get("required", ()):
                yield f"{path}.{name} is required"
