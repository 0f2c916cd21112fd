"""Presents one field of all gangs' records as the dictionary or set that a release had. Changes reach the records."""

from collections.abc import Callable, Iterable, Iterator, Mapping, MutableMapping, MutableSet
from typing import Any


class Entries(MutableMapping[str, Any]):
    """A dictionary whose values are read and written through functions. None stands for no entry."""

    def __init__(self, names: Iterable[str], read: Callable[[str], Any], write: Callable[[str, Any], None]) -> None:
        self._names, self._read, self._write = names, read, write

    def __getitem__(self, name: str) -> Any:
        if (value := self._read(name)) is None:
            raise KeyError(name)
        return value

    def __setitem__(self, name: str, value: Any) -> None:
        self._write(name, value)

    def __delitem__(self, name: str) -> None:
        if name not in self:
            raise KeyError(name)
        self._write(name, None)

    def __iter__(self) -> Iterator[str]:
        return iter(self.copy())

    def __len__(self) -> int:
        return len(self.copy())

    def copy(self) -> dict[str, Any]:
        return {name: self[name] for name in self._names if name in self}

    def assign(self, values: Mapping[str, Any]) -> None:
        """Replace all entries with `values`."""
        for name in {**self, **values}:
            self._write(name, values.get(name))


class Keys(MutableSet[str]):
    """The set of the gangs for which a boolean field is true."""

    def __init__(self, entries: Entries) -> None:
        self._entries = entries

    @classmethod
    def _from_iterable(cls, names: Iterable[Any]) -> set[Any]:
        return set(names)

    def __contains__(self, name: object) -> bool:
        return name in self._entries

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def add(self, value: str) -> None:
        self._entries[value] = True

    def discard(self, value: str) -> None:
        self._entries.pop(value, None)

    def assign(self, names: Iterable[str]) -> None:
        """Replace all members with `names`."""
        self._entries.assign(dict.fromkeys(names, True))

    def __getattr__(self, name: str) -> Callable[..., Any]:
        """Serve the other methods of `set`, such as `update` and `union`."""
        method = getattr(set, name)

        def call(*others: Iterable[str]) -> Any:
            result = method(names := set(self), *others)
            self.assign(names)
            return result

        return call


def as_property(view: Callable[[Any], Entries | Keys]) -> property:
    """Return a property that reads as `view(owner)`, and replaces that collection's contents when it is assigned."""
    return property(view, lambda owner, values: view(owner).assign(values))
