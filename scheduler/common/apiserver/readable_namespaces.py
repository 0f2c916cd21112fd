"""Whose gangs a caller may see. Answers name none of the others: neither the gangs, nor what belongs to them."""

import re
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass, field
from typing import Any

ANOTHER = "another tenant"
"""Stands for a gang of a namespace that the caller may not read."""

PATHS = re.compile(r"(?<![\w./-])\w(?:[\w.-]*\w)?(?:/\w(?:[\w.-]*\w)?)+")
"""``namespace/name``, and what looks like it."""

LABEL = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")
"""A name that a namespace can have."""

WORDS = re.compile(r"[a-z0-9-]+")

Ask = Callable[[Iterable[str]], Awaitable[frozenset[str]]]


@dataclass(slots=True, eq=False)
class ReadableNamespaces:
    """The namespaces of one question.

    Parameters
    ----------
    ask : callable or None
        Returns those of some namespaces that the caller may read; None for a caller who may read all.
    """

    ask: Ask | None = None
    _allowed: set[str] = field(default_factory=set)

    def __contains__(self, namespace: str) -> bool:
        """Return whether gangs of a namespace may be shown; `learn` has to know of it."""
        return self.ask is None or namespace in self._allowed

    @property
    def limits(self) -> frozenset[str] | None:
        """Return the namespaces, None for all."""
        return None if self.ask is None else frozenset(self._allowed)

    async def learn(self, namespaces: Iterable[str]) -> None:
        """Ask about namespaces."""
        if self.ask is not None:
            self._allowed |= await self.ask(namespaces)

    async def learn_named(self, text: str, among: Collection[str]) -> None:
        """Ask about those of some namespaces that a text may name: each costs a request to the API server."""
        await self.learn(word for word in set(WORDS.findall(text)) if word in among)

    def shows(self, key: str) -> bool:
        """Return whether a gang may be shown, by its key ``namespace/name``."""
        return key.partition("/")[0] in self

    def shown(self, value: Any, places: Collection[str] = ()) -> Any:
        """Return a part of an answer, as built-in types, without what the caller may not see.

        Parameters
        ----------
        places : collection of str
            Names of nodes, and those of domains with a slash: they look like gangs.
        """
        if self.ask is None:
            return value
        if isinstance(value, str):
            return self._text(value, places) if "/" in value else value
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

    def _text(self, text: str, places: Collection[str]) -> str:
        def named(match: re.Match[str]) -> str:
            path = match[0]
            *above, last = path.split("/")
            if path in places or above[0] in places or (last.isdecimal() and above[-1].isdecimal()):
                return path
            hidden = (part for part in above if LABEL.fullmatch(part) and part not in self)
            return ANOTHER if next(hidden, None) else path

        return PATHS.sub(named, text)
