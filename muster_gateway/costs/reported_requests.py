"""Remembers the requests whose end has been reported, so that no report counts twice at any replica.

The ledger is too small for a list of decisions. But a worker numbers its receipts, and nearly all requests end soon, so the
reported numbers form a few ranges. The gaps between them are the requests that are still running, or whose report was lost.
"""

import bisect
import itertools
from collections.abc import Iterable, Iterator

import msgspec

from muster_gateway.costs import receipts, served_requests

MOST_RANGES = 50_000
"""So that the ledger fits into its ConfigMap. Beyond this, the requests in the oldest gaps count as reported."""


class Issuer(msgspec.Struct, array_like=True):
    """The reported numbers of one worker process.

    Attributes
    ----------
    seen : float
        When the last one was added.
    lengths : list of int
        The lengths of a gap, a range, a gap, and so on. They need less space than the ranges' bounds.
    """

    seen: float
    lengths: list[int]


class ReportedRequests(msgspec.Struct):
    """The reported numbers of all worker processes, by `receipts.Serial.issuer`."""

    issuers: dict[str, Issuer] = {}

    def add(self, reports: Iterable[served_requests.Report], now: float) -> list[served_requests.Report]:
        """Return the reports about requests that had not ended before, and remember those that end now."""
        self.issuers = {name: each for name, each in self.issuers.items() if now - each.seen <= receipts.VALID_S}
        changed: dict[str, list[int]] = {}
        accepted = list(self._new_reports(reports, changed))
        for name, bounds in changed.items():
            self.issuers[name] = Issuer(now, [end - start for start, end in itertools.pairwise((0, *bounds))])
        self._close_oldest_gaps()
        return accepted

    def _new_reports(
        self, reports: Iterable[served_requests.Report], changed: dict[str, list[int]]
    ) -> Iterator[served_requests.Report]:
        """Yield the reports that count. `changed` gets the sorted starts and ends of their issuers' ranges."""
        for report in reports:
            if report.issuer:
                if (bounds := changed.get(report.issuer)) is None:
                    lengths = self.issuers[report.issuer].lengths if report.issuer in self.issuers else []
                    bounds = changed[report.issuer] = list(itertools.accumulate(lengths))
                place = bisect.bisect_right(bounds, report.number)
                if place % 2:
                    continue
                if not report.is_running:
                    _insert(bounds, place, report.number)
            yield report

    def _close_oldest_gaps(self) -> None:
        while (excess := sum(len(each.lengths) for each in self.issuers.values()) // 2 - MOST_RANGES) > 0:
            lengths = max((each.lengths for each in self.issuers.values()), key=len)
            if not (gaps := min(excess, len(lengths) // 4)):
                return
            lengths[1 : 2 + 2 * gaps] = [sum(lengths[1 : 2 + 2 * gaps])]


def _insert(bounds: list[int], place: int, number: int) -> None:
    """Add a number to the gap before `place`, and join it with the ranges that it touches."""
    joins_previous = place > 0 and bounds[place - 1] == number
    joins_next = place < len(bounds) and bounds[place] == number + 1
    bounds[place - joins_previous : place + joins_next] = [number] * (not joins_previous) + [number + 1] * (
        not joins_next
    )
