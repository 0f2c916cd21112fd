"""Tells a misspelt field of another program's API from a field that a newer release has added."""

import difflib
from collections import Counter
from collections.abc import Iterable

NEAR = 0.8
"""The similarity from which two names are alike."""


def find_similar(name: str, known: Iterable[str]) -> str:
    """Return the known name that is most similar to `name`, ignoring case, or "" if none is alike."""
    by_lower_case = {each.lower(): each for each in known}
    near = difflib.get_close_matches(name[:80].lower(), by_lower_case, 1, NEAR)
    return by_lower_case[near[0]] if near else ""


def is_typo(name: str, similar: str) -> bool:
    """Return whether a name differs from a similar one only in case, in the order of its letters, or in one letter.

    Similarity alone is no evidence, because new fields are often named after old ones.

    >>> is_typo("paralelism", "parallelism"), is_typo("restartPolicyRules", "restartPolicy")
    (True, False)
    """
    own, other = Counter(name.lower()), Counter(similar.lower())
    return bool(similar) and (own - other).total() <= 1 and (other - own).total() <= 1
