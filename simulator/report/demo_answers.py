"""Turns the demo's results into sentences and a chart. The wording depends on whether Muster gains or loses."""

import math
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from simulator.report import figures, page, plots
from simulator.report.sheets import comparison_sheets

SAME = 0.05
"""A smaller relative difference is not called a gain or a loss."""


@dataclass(frozen=True, slots=True)
class Answer:
    """One measure of one case, in seconds for each seed, and Muster's GPU-hours for the same work over Kueue's."""

    name: str
    condition: str
    measure: str
    muster: Sequence[float]
    kueue: Sequence[float]
    gpu_hours_ratio: float = 1.0
    configured_kueue: Sequence[float] = ()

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
        return f"the mean {self.noun} is {self._beside(self.kueue)}."

    @property
    def beside_configured(self) -> str:
        """The sentence that compares the same measure with the configured Kueue's."""
        return f"Beside a configured Kueue, it is {self._beside(self.configured_kueue)}."

    def _beside(self, peer: Sequence[float]) -> str:
        means = statistics.fmean(self.muster), statistics.fmean(peer)
        both = " against ".join(comparison_sheets.with_units(self.measure, means))
        if math.isclose(*means, rel_tol=SAME):
            return f"about the same ({both})"
        gains = means[0] < means[1]
        agree = sum(a < b if gains else a > b for a, b in zip(self.muster, peer, strict=True))
        seeds = "" if agree == len(self.muster) else f", but only on {agree} of {len(self.muster)} seeds"
        size = f"{100 * abs(means[0] / means[1] - 1):.0f} % " if means[1] else ""
        return f"{size}{'shorter' if gains else 'longer'} ({both}){seeds}"

    @property
    def work(self) -> str:
        """The sentence about GPU-hours."""
        change = self.gpu_hours_ratio - 1
        amount = f"{100 * abs(change):.0f} % {'fewer' if change < 0 else 'more'}"
        return f"The work takes {amount if abs(change) > SAME else 'about as many'} GPU-hours."


def of(name: str, condition: str, measure: str, *sides: Sequence[Mapping[str, float]]) -> Answer:
    """Return the answer from each seed's measures under Muster, the plain and the configured Kueue."""
    muster, kueue, configured = ([seed[measure] for seed in side] for side in sides)
    ours, theirs = (sum(seed[figures.GPU_HOURS] for seed in side) for side in sides[:2])
    return Answer(name, condition, measure, muster, kueue, ours / theirs, configured)


def drawing(answers: Sequence[Answer]) -> page.Drawing:
    """Draw each case's measure in percent of plain Kueue's."""
    series = [
        ("Muster, without configuration", [100 * each.ratio for each in answers]),
        ("configured Kueue", [100 * replace(each, muster=each.configured_kueue).ratio for each in answers]),
    ]
    svg = plots.bars("results", [f"{each.name}:\n{each.noun}" for each in answers], series, "% of plain Kueue's")
    return page.Drawing("Mean times in percent of plain Kueue (below 100 is a gain)", svg)
