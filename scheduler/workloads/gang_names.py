"""Names of gangs, which have to be label values and object names at once."""

import hashlib
import re

LENGTH = 63
"""Of a label value."""

VALID = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*", re.ASCII)
_OTHER = re.compile(r"[^a-z0-9]+", re.ASCII)


def fitting(name: str, length: int = LENGTH) -> str:
    """Return a valid name. One that has to be cut or changed gets eight digits of its SHA-256, so that it stays unique."""
    if len(name) <= length and VALID.fullmatch(name):
        return name
    digest = hashlib.sha256(name.encode()).hexdigest()[:8]
    return f"{_OTHER.sub('-', name.lower())[: length - 9].strip('-')}-{digest}"
