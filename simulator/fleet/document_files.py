"""Files of several YAML documents, as people write manifests."""

from collections.abc import Iterator
from pathlib import Path

from scheduler.common import bad_input, document
from simulator.trace import content


def parts(path: Path, error: type[bad_input.BadInput]) -> Iterator[document.Document]:
    """Yield the documents of a file that are not empty; lines are counted from its beginning.

    Raises
    ------
    BadInput
        Of the class `error`.
    """
    yield from content.parts(str(path), document.read_text(path, error), error)
