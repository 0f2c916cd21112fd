"""Builds gang names that are valid both as label values and as object names."""

import hashlib
import re

LENGTH = 63
"""The maximum length of a label value."""

VALID = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*", re.ASCII)
_OTHER = re.compile(r"[^a-z0-9]+", re.ASCII)


def fitting(name: str, length: int = LENGTH) -> str:
    """Return `name` if it is valid. Otherwise sanitize and truncate it, and append eight SHA-256 digits for uniqueness."""
    if len(name) <= length and VALID.fullmatch(name):
        return name
    digest = hashlib.sha256(name.encode()).hexdigest()[:8]
    return f"{_OTHER.sub('-', name.lower())[: length - 9].strip('-')}-{digest}"
