"""The demonstration's results as sentences and a picture. The words follow the figures, gain or loss."""

import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass

from simulator.report import figures, page, plots
from simulator.report.sheets import comparison_sheets

SAME = 0.05
"""A smaller relative difference is not called a gain or a loss."""


@dataclass(frozen=True, slots=True)
class Answer:
    """One measure of one case, in seconds for each seed."""

    name: str
    condition: str
    measure: str
    muster: Sequence[float]
    kueue: Sequence[float]

    @property
    def ratio(self) -> float:
        """Muster's mean over Kueue's, or NaN if that is zero."""
        return sum(self.muster) / sum(self.kueue) if any(self.kueue) else math.nan

    @property
    def noun(self) -> str:
        """The measure in words."""
        return "completion time" if self.measure == figures.COMPLETION else "wait"

    @property
    def result(self) -> str:
        """The sentence that follows the condition."""
        means = statistics.fmean(self.muster), statistics.fmean(self.kueue)
        both = " against ".join(comparison_sheets.with_units(self.measure, means))
        if math.isclose(*means, rel_tol=SAME):
            return f"the mean {self.noun} is about the same ({both})."
        gains = means[0] < means[1]
        agree = sum(a < b if gains else a > b for a, b in zip(self.muster, self.kueue, strict=True))
        seeds = "" if agree == len(self.muster) else f", but only on {agree} of {len(self.muster)} seeds"
        size = f"{100 * abs(self.ratio - 1):.0f} % " if means[1] else ""
        return f"the mean {self.noun} is {size}{'shorter' if gains else 'longer'} ({both}){seeds}."


def drawing(answers: Sequence[Answer]) -> page.Drawing:
    """Draw each case's measure in percent of Kueue's."""
    series = [
        ("Muster", [100 * each.ratio for each in answers]),
        ("Kueue", [100 if any(each.kueue) else math.nan for each in answers]),
    ]
    svg = plots.bars("results", [f"{each.name}:\n{each.noun}" for each in answers], series, "% of Kueue's mean")
    return page.Drawing("Muster beside Kueue (lower is better)", svg)
