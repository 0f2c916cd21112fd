"""Encodes audit records as canonical JSON, after removing credentials, bodies and prompts.

Those who write records leave these out. This is the last guard. It never refuses a record, since names and values in it
come from clients.
"""

import re
from collections.abc import Mapping
from typing import Any

import orjson

REMOVED = "(removed)"

POLICY = "policy"
"""Hook of records that hold a policy. Nothing is removed from its text, since other records name the text's digest."""

BESIDE = "sha256_beside"
"""Field of an entry that stands for a larger record."""

_BESIDE_SIGN = f'"{BESIDE}":'.encode()

_FORBIDDEN = (
    *("authorization", "cookie", "token", "jwt", "assertion", "secret", "password", "passwd", "credential"),
    *("credentials", "apikey", "privatekey", "body", "content", "completion", "prompt", "prompts", "messages"),
    *("input", "instructions"),
)
"""How names of fields end whose texts are removed; in lower case, without ``-`` and ``_``."""

_SCHEMES = ("bearer", "basic", "dpop", "negotiate")
_WITH_SPACES = tuple(sign.encode() for sign in ("private key", *_SCHEMES))

_SPACES = re.compile(r"(\s+)")
_DEPTH = 200
"""Levels of a record that are kept; more than 254 can't be written."""


def encode(record: Mapping[str, Any]) -> bytes:
    """Return a record as it stands in the log."""
    try:
        text = orjson.dumps(record, option=orjson.OPT_SORT_KEYS)
    except TypeError:  # JSON has no such value, as half a character in a header, or a number of more than 64 bits
        return orjson.dumps(clean(record), option=orjson.OPT_SORT_KEYS)
    if _has_plain_texts(text) and _has_plain_names(record):
        return text
    return orjson.dumps(clean(orjson.loads(text)), option=orjson.OPT_SORT_KEYS)


def _has_plain_texts(text: bytes) -> bool:
    """Return whether no text of a record can need a change; this look takes 2 us, `clean` ten times as much."""
    if b"?" in text or b"\\" in text or b"eyJ" in text or not text.isascii():
        return False
    if b"@" in text and _may_have_password(text):
        return False
    if b" " not in text:  # there are none between the fields
        return True
    lower = text.lower()
    return not any(sign in lower for sign in _WITH_SPACES)


def _may_have_password(text: bytes) -> bool:
    """Return whether there may be an address such as ``https://user:password@host``; e-mail addresses are common."""
    parts = text.split(b"@", 4)
    users = (part.rpartition(b"://")[1:] for part in parts[:-1])
    return len(parts) > 4 or any(mark and not any(sign in user for sign in (b"/", b"#", b'"')) for mark, user in users)


def _has_plain_names(value: object) -> bool:
    """Return whether a value has only fields that may be in the log."""
    kind = type(value)
    if kind in _SCALARS:
        return True
    if kind is dict:
        for name, inner in value.items():  # type: ignore[attr-defined]
            if name not in _PLAIN_NAMES and not _learn(name):
                return False
            if type(inner) not in _SCALARS and not _has_plain_names(inner):
                return False
        return True
    return (kind is list or kind is tuple) and all(map(_has_plain_names, value))  # type: ignore[call-overload]


_SCALARS = frozenset((str, int, float, bool, type(None)))
_PLAIN_NAMES: set[str] = set()
"""Names that were seen and may be in the log. Clients can make up names, so their number has a limit."""


def _learn(name: object) -> bool:
    if type(name) is not str or _is_forbidden(name):
        return False
    if len(_PLAIN_NAMES) < 1000:
        _PLAIN_NAMES.add(name)
    return True


def _is_forbidden(name: str) -> bool:
    return name.lower().replace("-", "").replace("_", "").endswith(_FORBIDDEN)


def policy(digest: str, text: str, now: float) -> dict[str, Any]:
    """Return the record of a policy that is in force from now on; records of requests name its digest."""
    return {
        "time": now,
        "decision": "",
        "hook": POLICY,
        "outcome": "loaded",
        "policy": digest,
        "document": text,
    }


def stand_in(record: bytes, digest: str) -> bytes:
    """Return the entry for a record that is too large for the tree and lies beside it, under its SHA-256."""
    fields = orjson.loads(record)
    known = {name: fields[name] for name in ("time", "decision", "hook", "outcome") if _is_short(fields.get(name))}
    return orjson.dumps(known | {BESIDE: digest, "bytes": len(record)}, option=orjson.OPT_SORT_KEYS)


def beside(entry: bytes) -> str:
    """Return the SHA-256 of the record that an entry stands for, "" where it is the record itself."""
    return str(orjson.loads(entry).get(BESIDE, "")) if _BESIDE_SIGN in entry else ""


def _is_short(value: object) -> bool:
    return isinstance(value, int | float) or (isinstance(value, str) and len(value) <= 256)


def clean(record: Mapping[str, Any]) -> dict[str, Any]:
    """Return a record with JSON's values only, and without what may not be in the log."""
    kept = {"document"} if record.get("hook") == POLICY else set()
    return {
        _characters(name): value if name in kept and isinstance(value, str) else _field(name, value, 1)
        for name, value in record.items()
    }


def _field(name: object, value: Any, depth: int) -> Any:
    if value and not isinstance(value, bool | int | float) and _is_forbidden(str(name)):
        return REMOVED
    return _value(value, depth)


def _value(value: Any, depth: int) -> Any:
    if isinstance(value, str):
        return _text(_characters(value))
    if value is None or isinstance(value, bool | float):
        return value
    if isinstance(value, int):
        return value if -(2**63) <= value < 2**64 else str(value)
    if depth >= _DEPTH:
        return REMOVED
    if isinstance(value, Mapping):
        return {_characters(name): _field(name, entry, depth + 1) for name, entry in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [_value(entry, depth + 1) for entry in value]
    return f"({type(value).__name__})"


def _characters(text: object) -> str:
    """Return a text that UTF-8 can hold."""
    plain = str(text)
    return plain if plain.isascii() else plain.encode("utf-8", "backslashreplace").decode()


def _text(text: str) -> str:
    """Return a text without credentials, and addresses in it without passwords and queries."""
    if text.isprintable() and not (" " in text or "?" in text or "@" in text or "eyJ" in text):
        return text
    if "private key" in text.lower():
        return REMOVED
    words = _SPACES.split(text)  # words and the spaces between them take turns
    for place in range(0, len(words), 2):
        scheme = place > 0 and words[place - 2].lower().endswith(_SCHEMES)
        words[place] = REMOVED if scheme and _is_opaque(words[place]) else _word(words[place])
    return "".join(words)


def _is_opaque(word: str) -> bool:
    """Return whether this is a credential and not a word of a sentence, as in "the bearer token has expired"."""
    return bool(word) and (len(word) > 20 or not word.strip(".,;:!\"')").isalpha() or not word.islower())


def _word(word: str) -> str:
    token = word.find("eyJ")
    if token >= 0 and "." in word[token:]:
        word = word[:token] + REMOVED
    address, mark, _ = word.partition("?")
    if mark and "/" in address:
        word = f"{address}?{REMOVED}"
    scheme, mark, rest = word.partition("://")
    host, slash, path = rest.partition("/")
    if mark and "@" in host and "#" not in host:  # the id of a user is the issuer's address, # and the subject
        word = f"{scheme}://{host.rpartition('@')[2]}{slash}{path}"
    return word
