"""The namespaces whose gangs the caller of a request may read."""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

ANOTHER = "another tenant"
"""The placeholder for a gang in a namespace that the caller may not read."""

type Ask = Callable[[Iterable[str]], Awaitable[frozenset[str]]]


@dataclass(slots=True, eq=False)
class ReadableNamespaces:
    """Tracks, for one request, which namespaces the caller may read.

    Parameters
    ----------
    ask : callable or None
        Filters namespaces down to the readable ones. None means that the caller may read all.
    """

    ask: Ask | None = None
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

    def shows(self, key: str) -> bool:
        """Return whether a gang may be shown, by its key ``namespace/name``."""
        return key.partition("/")[0] in self
