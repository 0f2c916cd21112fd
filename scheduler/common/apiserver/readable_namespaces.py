"""Redact from responses the gangs and objects of namespaces that the caller may not read."""

import re
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass, field
from typing import Any

ANOTHER = "another tenant"
"""The placeholder for a gang in a namespace that the caller may not read."""

PATHS = re.compile(r"(?<![\w./-])\w(?:[\w.-]*\w)?(?:/\w(?:[\w.-]*\w)?)+")
"""Matches `namespace/name` and similar slash-separated paths."""

LABEL = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")
"""Matches a valid namespace name."""

KIND = re.compile(r"\b(?:[A-Z]\w+|gang|pod|claim) $")
"""Matches a text that ends with the kind of an object, which its name would follow."""

NAMES = re.compile(r"\b(tenant|Reservation)s? ([\w.-]*\w(?:, [\w.-]*\w)*)")
"""Matches tenants or Reservations as messages list them. They have no namespace that would say who may see them."""

WORDS = re.compile(r"[a-z0-9-]+")

Ask = Callable[[Iterable[str]], Awaitable[frozenset[str]]]


@dataclass(slots=True, eq=False)
class ReadableNamespaces:
    """Tracks, for one request, which namespaces the caller may read.

    Parameters
    ----------
    ask : callable or None
        Filters namespaces down to the readable ones. None means that the caller may read all.
    hidden : collection of (str, str)
        The tenants and Reservations of other teams, each as "tenant" or "Reservation" with its name.
    """

    ask: Ask | None = None
    hidden: Collection[tuple[str, str]] = ()
    _allowed: set[str] = field(default_factory=set)

    def __contains__(self, namespace: str) -> bool:
        """Return whether the caller may read a namespace. For restricted callers, `learn` must have checked it first."""
        return self.ask is None or namespace in self._allowed

    @property
    def limits(self) -> frozenset[str] | None:
        """The namespaces found readable so far, or None if the caller is unrestricted."""
        return None if self.ask is None else frozenset(self._allowed)

    async def learn(self, namespaces: Iterable[str]) -> None:
        """Check the caller's access to the namespaces, and remember the readable ones."""
        if self.ask is not None:
            self._allowed |= await self.ask(namespaces)

    async def learn_named(self, text: str, among: Collection[str]) -> None:
        """Check access to only those namespaces of `among` that occur in `text`. Each check costs an API request."""
        await self.learn(word for word in set(WORDS.findall(text)) if word in among)

    def shows(self, key: str) -> bool:
        """Return whether a gang may be shown, by its key ``namespace/name``."""
        return key.partition("/")[0] in self

    def shown(self, value: Any, places: Collection[str] = ()) -> Any:
        """Recursively redact a JSON-like value: drop list items and mask names from unreadable namespaces.

        `places` holds node names and slash-separated domain names, which resemble gang keys but must stay visible.
        """
        if self.ask is None:
            return value
        if isinstance(value, str):
            text = NAMES.sub(self._names, value) if " " in value else value
            return self._text(text, places) if "/" in text else text
        if isinstance(value, list):
            if value and isinstance(value[0], int):
                return value
            return [self.shown(each, places) for each in value if self._is_open(each)]
        if isinstance(value, dict):
            own = {name: self.shown(each, places) for name, each in value.items()}
            return own | {"tenant": ANOTHER} if own.get("gang") == ANOTHER and "tenant" in own else own
        return value

    def _is_open(self, item: Any) -> bool:
        return not isinstance(item, dict) or "namespace" not in item or item["namespace"] in self

    def _names(self, match: re.Match[str]) -> str:
        kind, listed = match[1], match[2].split(", ")
        if not match[0].startswith(f"{kind}s") and kind == "tenant":  # After one tenant, a comma ends the clause.
            return match[0].replace(f"tenant {listed[0]}", ANOTHER, 1) if (kind, listed[0]) in self.hidden else match[0]
        rest = [word for word in listed if (kind, word) not in self.hidden]
        if len(rest) == len(listed):
            return match[0]
        return ", ".join([f"other {kind}s" if kind == "tenant" else f"another {kind}", *rest])

    def _text(self, text: str, places: Collection[str]) -> str:
        def named(match: re.Match[str]) -> str:
            path = match[0]
            *above, last = path.split("/")
            if path in places or above[0] in places or (last.isdecimal() and above[-1].isdecimal()):
                return path
            hidden = (part for part in above if LABEL.fullmatch(part) and part not in self)
            if not next(hidden, None):
                return path
            if path == text:
                return ANOTHER
            return f"of {ANOTHER}" if KIND.search(text, 0, match.start()) else f"a workload of {ANOTHER}"

        return PATHS.sub(named, text)
