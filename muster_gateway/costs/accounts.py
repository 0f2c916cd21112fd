"""GPU-seconds of pools, booked to the tenants whose requests used them.

A pod holds its GPUs from its binding until it ends. While it serves requests they belong to the tenants of these requests, by
their request-seconds; the rest of the time is idle. Nothing is lost by rounding: what is booked for a pod is its GPUs' time.

A request is known when the gateway reports it. So an interval is booked some time after its end, and a request that takes
longer has to be reported while it runs, or only its last part counts.
"""

import itertools
import math
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

import msgspec

MICRO = 1_000_000
GPU_SECOND = 1000 * MICRO
"""Thousandths of a GPU times microseconds: the unit in which sums are exact."""

IDLE = "(idle)"
"""Stands for the tenant while no request uses a server; no tenant can have this name."""

MOST_SPANS = {"recent": 500, "older": 16}
"""Separate busy periods that are kept of a server in an interval. Recent intervals keep more, since most requests that other
Envoys report still have to be merged with them."""


@dataclass(frozen=True, slots=True)
class Server:
    """A pod of a pool, with the thousandths of GPUs that it holds.

    Attributes
    ----------
    since, until : float
        When it was bound (0 if that is unknown) and when it ended, in seconds since 1970.
    leader : str
        In a model server of several pods, the pod that receives the requests.
    """

    pool: str
    gpu_milli: int
    since: float = 0.0
    until: float = math.inf
    leader: str = ""


@dataclass(frozen=True, slots=True)
class Use:
    """A request, or a part of it, in seconds since 1970; `server` is its pod."""

    server: str
    tenant: str
    start: float
    end: float


@dataclass(frozen=True, slots=True)
class Booking:
    """GPU time of a pool in one interval, in `GPU_SECOND`; idle time where `tenant` is `IDLE`."""

    pool: str
    tenant: str
    amount: int


class Interval(msgspec.Struct, array_like=True):
    """A period of GPU time that is not charged yet, in microseconds.

    Attributes
    ----------
    busy : dict
        By server, the disjoint periods in which it had a request, from `start`.
    weights : dict
        By server and tenant, the sum of the requests' durations.
    """

    start: int
    end: int
    servers: dict[str, Server]
    busy: dict[str, list[tuple[int, int]]] = {}
    weights: dict[str, dict[str, int]] = {}


class State(msgspec.Struct):
    """The part of `Accounts` that is stored between updates.

    Attributes
    ----------
    last : int or None
        End of the last interval.
    uses : list
        Server, tenant, start and end of what is in no interval yet.
    """

    last: int | None = None
    open: list[Interval] = []
    uses: list[tuple[str, str, int, int]] = []


@dataclass(slots=True, eq=False)
class Accounts:
    """Divides the GPU time of model servers among the tenants whose requests they handled.

    Attributes
    ----------
    delay_s : float
        How long after its end `close` books an interval.
    """

    delay_s: float = 60.0
    state: State = field(default_factory=State)

    def add(self, use: Use) -> None:
        """Take note of a request."""
        start, end = round(use.start * MICRO), round(use.end * MICRO)
        if end > start:
            self.state.uses.append((use.server, use.tenant, start, end))

    def close(self, now: float, servers: Mapping[str, Server]) -> list[Booking]:
        """End the interval that began with the last call, in which there were these servers, by pod.

        Returns
        -------
        list of Booking
            Of all intervals that ended `delay_s` ago, sorted; each pool and tenant once.
        """
        self.extend(now, servers)
        return self.book(now - self.delay_s)

    def extend(self, until: float, servers: Mapping[str, Server]) -> None:
        """Add an interval with these servers, unless there is one up to `until`, and sort the uses into the intervals."""
        state, end = self.state, round(until * MICRO)
        if state.last is not None and end > state.last:
            state.open.append(Interval(state.last, end, {}))
        last = state.last = max(end, state.last or end)
        reaching = state.uses
        for age, interval in enumerate(reversed(state.open)):
            reaching = [use for use in reaching if use[2] < interval.end]
            _add_uses(interval, reaching, MOST_SPANS["recent" if age < 2 else "older"])
            _add_servers(interval, servers, is_current=interval.end == end)
        state.uses = [
            (server, tenant, max(start, last), end) for server, tenant, start, end in state.uses if end > last
        ]

    def book(self, until: float) -> list[Booking]:
        """Remove the intervals that have ended by `until`, and return their time."""
        ended = [interval for interval in self.state.open if interval.end <= round(until * MICRO)]
        del self.state.open[: len(ended)]
        return bookings(ended)


def bookings(intervals: Iterable[Interval]) -> list[Booking]:
    """Return the time of intervals, sorted; each pool and tenant once."""
    sums: dict[tuple[str, str], int] = defaultdict(int)
    for interval in intervals:
        for name, server in interval.servers.items():
            first, last = _allocated_period(server, interval)
            asked = name if name in interval.busy else server.leader
            busy = sum(max(0, min(end, last) - max(start, first)) for start, end in interval.busy.get(asked, ()))
            for tenant, amount in _divided(busy, interval.weights.get(asked, {})).items():
                sums[server.pool, tenant] += amount * server.gpu_milli
            sums[server.pool, IDLE] += (last - first - busy) * server.gpu_milli
    return [Booking(pool, tenant, amount) for (pool, tenant), amount in sorted(sums.items()) if amount]


def _allocated_period(server: Server, interval: Interval) -> tuple[int, int]:
    """Return the part of an interval in which a pod held its GPUs, from the interval's start. It may be empty."""
    first = max(round(server.since * MICRO), interval.start)
    last = max(first, round(min(server.until * MICRO, interval.end)))
    return first - interval.start, last - interval.start


def _add_servers(interval: Interval, servers: Mapping[str, Server], is_current: bool) -> None:
    """Add what a replica knows of the pods. Another replica may have seen a pod's end, or its GPUs, before this one."""
    for name, server in servers.items():
        known = interval.servers.get(name)
        if known is None:
            first, last = _allocated_period(server, interval)
            if first < last and (server.since or is_current or name in interval.busy):
                interval.servers[name] = server
        elif known != server:
            interval.servers[name] = Server(
                known.pool,
                server.gpu_milli or known.gpu_milli,
                server.since or known.since,
                min(server.until, known.until),
                server.leader or known.leader,
            )


def _add_uses(interval: Interval, uses: Iterable[tuple[str, str, int, int]], most: int) -> None:
    """Add uses that begin before the interval's end."""
    changed = {server for server, spans in interval.busy.items() if len(spans) > most}
    for server, tenant, start, end in uses:
        if end > interval.start:
            first, last = max(start, interval.start) - interval.start, min(end, interval.end) - interval.start
            interval.busy.setdefault(server, []).append((first, last))
            weights = interval.weights.setdefault(server, {})
            weights[tenant] = weights.get(tenant, 0) + last - first
            changed.add(server)
    for server in changed:
        interval.busy[server] = _fewer(_union(interval.busy[server]), most)


def _union(spans: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    merged: list[tuple[int, int]] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(end, merged[-1][1]))
        else:
            merged.append((start, end))
    return merged


def _fewer(spans: list[tuple[int, int]], most: int) -> list[tuple[int, int]]:
    """Return at most so many spans with the same total length: those behind the shortest gaps move up.

    Examples
    --------
    >>> _fewer([(0, 2), (3, 5), (20, 21)], 2)
    [(0, 4), (20, 21)]
    """
    if len(spans) <= most:
        return spans
    by_gap = sorted(range(1, len(spans)), key=lambda at: spans[at - 1][1] - spans[at][0])
    groups = (spans[first:last] for first, last in itertools.pairwise([0, *sorted(by_gap[: most - 1]), len(spans)]))
    return [(group[0][0], group[0][0] + sum(end - start for start, end in group)) for group in groups]


def _divided(amount: int, weights: Mapping[str, int]) -> dict[str, int]:
    """Divide an amount by weights into whole numbers that add up to it."""
    shares: dict[str, int] = {}
    total, passed, given = sum(weights.values()), 0, 0
    for tenant, weight in sorted(weights.items()):
        passed += weight
        shares[tenant] = amount * passed // total - given
        given += shares[tenant]
    return shares
