"""Pre-encoded JSON fragments of node names, from which responses about thousands of nodes are assembled quickly.

Tests check that the result is equivalent to encoding the types in `extender_messages`.
"""

import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from scheduler.common.http import extender_messages

type Ints = NDArray[np.int64]
type Objects = NDArray[np.object_]

UNKNOWN = -1
"""The row of a node that is not in the topology."""


@dataclass(slots=True, eq=False)
class NodeAnswers:
    """An index of all node names, with each node's pre-encoded JSON fragments for extender responses."""

    names: Sequence[str]
    _index: dict[str, int] = field(init=False)
    _quoted: Objects = field(init=False)
    _hosts: Objects = field(init=False)
    _scores: dict[int, Objects] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._index = {name: row for row, name in enumerate(_together(self.names))}
        quoted = list(map(extender_messages.encode, self.names))
        self._quoted = _objects([*quoted, b""])  # the extra last entry is for `UNKNOWN` (-1)
        self._hosts = _objects([*map(_host, quoted), b""])

    def row(self, name: str) -> int:
        """Return a node's index in the list of all node names, or `UNKNOWN`."""
        return self._index.get(name, UNKNOWN)

    def rows(self, names: Sequence[str]) -> Ints:
        """Return each node's index in the list of all node names, or `UNKNOWN`."""
        return np.fromiter(map(self._index.get, names, itertools.repeat(UNKNOWN)), np.int64, len(names))

    def quoted(self, names: Sequence[str], rows: Ints) -> Objects:
        """Return each name as an encoded JSON string, from the cache unless its row is `UNKNOWN`."""
        quoted = self._quoted[rows]
        for place in np.flatnonzero(rows == UNKNOWN).tolist():
            quoted[place] = extender_messages.encode(names[place])
        return quoted

    def priorities(self, names: Sequence[str], rows: Ints, places: Ints, step: int) -> bytes:
        """Encode a prioritize response with the scores `step * places`. No rank may exceed the number of nodes."""
        if not len(rows):
            return b"[]"
        pieces = np.empty(2 * len(rows), dtype=np.object_)
        pieces[::2] = self._hosts[rows]
        for place in np.flatnonzero(rows == UNKNOWN).tolist():
            pieces[2 * place] = _host(extender_messages.encode(names[place]))
        pieces[1::2] = self._numbers(step)[places]
        encoded = pieces.tolist()
        encoded[0] = b"[" + encoded[0][1:]
        encoded.append(b"]")
        return b"".join(encoded)

    def _numbers(self, step: int) -> Objects:
        """Return the cached JSON fragments that end a prioritize entry (score and closing brace), indexed by rank."""
        scores = self._scores.get(step)
        if scores is None:
            scores = self._scores[step] = _objects([b"%d}" % (step * place) for place in range(len(self.names) + 1)])
        return scores


def filtered(
    feasible: Objects, failed: Iterable[tuple[str, Objects]], hopeless: Iterable[tuple[str, Objects]]
) -> bytes:
    """Encode a filter response from JSON-encoded names: the feasible nodes, and the others grouped by reason."""
    parts = (b",".join(feasible.tolist()), _reasons(failed), _reasons(hopeless))
    return b'{"Nodes":null,"NodeNames":[%b],"FailedNodes":{%b},"FailedAndUnresolvableNodes":{%b},"Error":""}' % parts


def _reasons(groups: Iterable[tuple[str, Objects]]) -> bytes:
    """Encode (reason, node names) groups as the "name":"reason" members of a JSON object, without braces."""
    ends = ((b":" + extender_messages.encode(sentence), names.tolist()) for sentence, names in groups)
    return b",".join((end + b",").join(names) + end for end, names in ends if names)


def _together(names: Sequence[str]) -> list[str]:
    """Copy the strings so that they are adjacent in memory. Cache misses otherwise cost 0.4 ms per 5,000 lookups."""
    return [name.encode().decode() for name in names]


def _host(quoted: bytes) -> bytes:
    """Return the JSON fragment that starts a node's prioritize entry, including the leading comma."""
    return b',{"Host":%b,"Score":' % quoted


def _objects(texts: Sequence[bytes]) -> Objects:
    made = np.empty(len(texts), dtype=np.object_)
    made[:] = texts
    return made
