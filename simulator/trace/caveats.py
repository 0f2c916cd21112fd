"""Collects what a reader skipped or estimated, as one note for each reason."""

import unicodedata
from collections.abc import Iterable

from scheduler.core.model import reasons
from scheduler.core.model.machine_models import gpu_products

EXAMPLES = 3


def note(noun: str, reason: str, names: Iterable[object], examples: int = EXAMPLES) -> list[str]:
    """Return a note with the number of affected things and the first of their names, or no note if there are none.

    >>> note("job", "left out: no end", "abcd"), note("job", "left out", [])
    (['4 jobs left out: no end (a, b, c, ...)'], [])
    """
    listed = list(names)
    shown = ", ".join(map(str, listed[:examples])) + ", ..." * (len(listed) > examples)
    return [f"{reasons.format_count(len(listed), noun)} {reason} ({shown})"] if listed else []


def alike(field: str, names: Iterable[str]) -> list[str]:
    """Return a note for each set of distinct names that differ only in letter case, width or a final period."""
    spellings: dict[str, list[str]] = {}
    for name in names:
        spellings.setdefault(unicodedata.normalize("NFKC", name).lower().rstrip("."), []).append(name)
    return [f"{field}: {' and '.join(sorted(own))} count as different" for own in spellings.values() if len(own) > 1]


def assumed_gpus(names: Iterable[str]) -> list[str]:
    """Return a note for each GPU name that fits several products, with the model that `find_gpu_model` takes for it.

    >>> assumed_gpus(["T4", "a100"])
    ['the GPU a100 is assumed to be the A100-SXM4-80GB; if it is another model, write its full name']
    """
    return [
        f"the GPU {name} is assumed to be the {model.name}; if it is another model, write its full name"
        for name in sorted(set(names))
        if (model := gpu_products.find_assumed_gpu_model(name))
    ]


def assumed_products(names: Iterable[str]) -> list[str]:
    """Return the notes of `assumed_gpus` for the names that `to_catalog_name` translates."""
    return assumed_gpus(name for name in set(names) if gpu_products.to_catalog_name(name) != name)


class Caveats:
    """The names of the affected things by reason. `noun` says what they are, such as "job"."""

    def __init__(self, noun: str, examples: int = EXAMPLES) -> None:
        self._noun, self._examples = noun, examples
        self._names: dict[str, dict[str, None]] = {}

    def add(self, name: str, *why: str) -> None:
        for reason in why:
            self._names.setdefault(reason, {})[name] = None

    def notes(self) -> list[str]:
        return [
            text for reason, names in self._names.items() for text in note(self._noun, reason, names, self._examples)
        ]
