"""Whose GPU-seconds a pool's are."""

import itertools
from collections import defaultdict
from fractions import Fraction

import pytest
from hypothesis import given, strategies

from muster_gateway.costs import accounts

T = 1_800_000_000


def booked(uses, servers, *, until=10, delay_s=0.0):
    account = accounts.Accounts(delay_s)
    account.close(T, {})
    for use in uses:
        account.add(accounts.Use(*use))
    return {
        (booking.pool, booking.tenant): booking.amount / accounts.GPU_SECOND
        for booking in account.close(T + until, servers)
    }


EIGHT = {"ml/a": accounts.Server("ml/chat", 8000)}


def test_busy_time_goes_to_tenants_by_their_request_seconds():
    uses = [("ml/a", "research", T, T + 4), ("ml/a", "sales", T, T + 1), ("ml/a", "sales", T + 6, T + 7)]
    # busy for 5 of 10 s, with 4 and 2 request-seconds
    expected = {("ml/chat", accounts.IDLE): 40.0, ("ml/chat", "research"): 80 / 3, ("ml/chat", "sales"): 40 / 3}
    assert booked(uses, EIGHT) == pytest.approx(expected)


def test_a_server_that_nobody_used_is_idle():
    assert booked([("ml/b", "research", T, T + 4)], EIGHT) == {("ml/chat", accounts.IDLE): 80.0}


def test_requests_that_end_later_still_count_within_the_delay():
    account = accounts.Accounts(delay_s=30)
    account.close(T, {})
    assert account.close(T + 10, EIGHT) == []
    account.add(accounts.Use("ml/a", "research", T + 5, T + 25))
    account.close(T + 30, EIGHT)
    first = account.close(T + 40, EIGHT)
    assert [(booking.tenant, booking.amount / accounts.GPU_SECOND) for booking in first] == [
        (accounts.IDLE, 40),
        ("research", 40),
    ]
    second = account.close(T + 60, EIGHT)
    assert [(booking.tenant, booking.amount / accounts.GPU_SECOND) for booking in second] == [
        (accounts.IDLE, 40),
        ("research", 120),
    ]


def test_a_clock_that_goes_back_books_nothing_twice():
    account = accounts.Accounts(0.0)
    account.close(T, {})
    closed = [account.close(now, EIGHT) for now in (T + 10, T + 5, T + 10, T + 12)]
    assert [sum(booking.amount for booking in bookings) / accounts.GPU_SECOND for bookings in closed] == [80, 0, 0, 16]


moments = strategies.integers(0, 40)
uses = strategies.lists(
    strategies.tuples(strategies.sampled_from("ab"), strategies.sampled_from(["x", "y", "z"]), moments, moments),
    max_size=8,
)


@given(
    uses,
    strategies.lists(strategies.integers(1, 15), min_size=1, max_size=4),
    strategies.integers(1, 9000),
    strategies.integers(0, 20),
)
def test_every_second_is_booked_once(uses, steps, milli, delay):
    """The model looks at each second by itself; sums are exact, single shares to a microsecond of each GPU."""
    servers = {"a": accounts.Server("p/1", milli), "b": accounts.Server("p/2", 1000)}
    account = accounts.Accounts(delay)
    account.close(T, {})
    for server, tenant, start, end in uses:
        account.add(accounts.Use(server, tenant, T + start, T + end))
    result, now, edges = defaultdict(int), 0, [0]
    for step in steps:
        now += step
        edges.append(now)
        for booking in account.close(T + now, servers):
            result[booking.pool, booking.tenant] += booking.amount
    for booking in account.close(T + now + delay, {}):
        result[booking.pool, booking.tenant] += booking.amount

    expected = defaultdict(Fraction)
    for name, server in servers.items():
        for start, end in itertools.pairwise(edges):
            running = {
                second: [tenant for at, tenant, a, b in uses if at == name and a <= second < b]
                for second in range(start, end)
            }
            busy = sum(map(bool, running.values()))
            requests = list(itertools.chain(*running.values()))
            for tenant in requests:
                expected[server.pool, tenant] += Fraction(busy * server.gpu_milli, len(requests))
            expected[server.pool, accounts.IDLE] += (end - start - busy) * server.gpu_milli
        assert sum(amount for (pool, _), amount in result.items() if pool == server.pool) == (
            now * server.gpu_milli * accounts.MICRO
        )
    for key in expected.keys() | result.keys():
        assert abs(expected[key] * accounts.MICRO - result[key]) <= len(steps) * 9000


def test_a_request_is_charged_from_its_start_if_its_pod_was_not_known_in_that_interval():
    books = accounts.Accounts()
    books.extend(0, {})
    books.extend(10, {})
    books.add(accounts.Use("pod", "research", 9, 14))
    books.extend(20, {"pod": accounts.Server("ml/chat", 1000)})
    assert accounts.Booking("ml/chat", "research", 5 * accounts.GPU_SECOND) in books.book(20)
