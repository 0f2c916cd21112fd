"""Normalises hosts and paths, so that a rule matches every spelling that a server treats as the same.

A rule that denies a path could otherwise be passed by a client that writes the path in another way.
"""

import re

ENCODED = ("%2e", "%2f", "%5c", "%00", "%25")
CODE = re.compile("%[0-9A-Fa-f]{2}")
MODEL = re.compile(r"(?<=/v1/models/)[^/]+$")
"""Names of models have slashes, which OpenAI's clients encode and servers decode. Elsewhere servers disagree about them."""


def host(text: str) -> str:
    """Return the name of a host as rules read it: in lower case, without the port and the last dot (RFC 9110, 4.2.3).

    Examples
    --------
    >>> host("Models.Example.org."), host("Models.Example.org.:8443"), host("[FD00::1]:8443"), host("fd00::1")
    ('models.example.org', 'models.example.org', '[fd00::1]', 'fd00::1')
    """
    name, colon, port = text.lower().rpartition(":")
    # Without brackets, two colons are an address.
    named = name if colon and (not port or port.isdigit()) and (":" not in name or name.endswith("]")) else text.lower()
    return named.removesuffix(".")


def read(path: str) -> tuple[str, str]:
    """Return a path as rules read it, and the reason why matching its text is unsafe, or "" if it is safe.

    Examples
    --------
    >>> read("/v1/%6dodels/llama%3a8b")
    ('/v1/models/llama:8b', '')
    >>> read("/v1/%2e%2e/admin")
    ('/v1/%2e%2e/admin', 'the path has an encoded dot, slash or percent sign')
    >>> read("/v1/models/org%2Fname")
    ('/v1/models/org/name', '')
    """
    if "%" in path:
        path = MODEL.sub(lambda name: re.sub("%2[fF]", "/", name[0]), path)
    if reason := doubt(path):
        return path, reason
    return CODE.sub(_sign, path) if "%" in path else path, ""


def _sign(code: re.Match[str]) -> str:
    """Return the sign for which a code stands; a space or a letter beyond ASCII can't be sent without its code."""
    sign = chr(int(code[0][1:], 16))
    return sign if "!" <= sign <= "~" else code[0].upper()


def doubt(path: str) -> str:
    """Return why it is unsafe to match a path by its text, or "" if it is safe.

    Examples
    --------
    >>> doubt("/v1/models")
    ''
    >>> doubt("/v1/../admin"), doubt("/v1/..;/admin")
    ('the path has dot segments', 'the path has dot segments')
    >>> doubt("/admin#/v1")
    'the path has a character that servers read in different ways'
    """
    # Some servers drop what follows a semicolon before they resolve dots.
    if "/." in path and any(part.partition(";")[0] in (".", "..") for part in path.split("/")):
        return "the path has dot segments"
    if "//" in path:
        return "the path has an empty segment"
    if "\\" in path or "\0" in path or "#" in path:
        return "the path has a character that servers read in different ways"
    if "%" in path and any(code in path.lower() for code in ENCODED):
        return "the path has an encoded dot, slash or percent sign"
    return ""
