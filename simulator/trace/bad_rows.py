"""How many invalid rows a trace may have. A few are defects of the data; more mean that the file is misread."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from simulator.trace import caveats, jobs

FEW, SHARE = 5, 0.01
"""So many rows may be skipped, or this share of a long file."""

OF_A_LOG, OF_A_TABLE = 0.5, 0.25
"""The largest share that the `FEW` may be. A short table was probably typed, and its author wants to correct it."""


class RowError(jobs.TraceError):
    """An error in one row, which leaves the others readable. `others` has the further lines with the same error."""

    others: tuple[int, ...] = ()


@dataclass(slots=True)
class Skipped:
    """Collects the errors of skipped rows. `most` is the largest share of a short file that may be skipped."""

    most: float = OF_A_TABLE
    errors: list[RowError] = field(default_factory=list)

    def __len__(self) -> int:
        return sum(1 + len(error.others) for error in self.errors)

    def check(self, good: int) -> None:
        """Raise the first error if too many rows are bad beside so many good ones."""
        rows = good + len(self)
        if len(self) > max(SHARE * rows, min(FEW, self.most * rows)):
            raise self.errors[0]

    def notes(self) -> Iterable[str]:
        """Name the rows by their fault."""
        found = caveats.Caveats("row")
        for error in self.errors:
            for line in (error.line, *error.others):
                found.add(f"line {line}", ": ".join(filter(None, ("left out as invalid", error.field, error.problem))))
        return found.notes()
