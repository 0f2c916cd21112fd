"""Growing pauses, and the stamps of the API."""

from hypothesis import given, strategies

from scheduler.common.apiserver.backoffs import Backoff
from scheduler.common.apiserver.timestamps import micro_timestamp, seconds, timestamp


@given(strategies.floats(0.01, 10), strategies.floats(10, 500), strategies.floats(0, 1), strategies.integers(1, 5000))
def test_a_pause_lies_between_its_bounds(first_s: float, longest_s: float, jitter: float, failures: int) -> None:
    whole = Backoff(first_s, longest_s).pause_s(failures)
    assert first_s <= whole <= longest_s
    assert whole == longest_s or failures == 1 or whole == 2 * Backoff(first_s, longest_s).pause_s(failures - 1)
    assert (1 - jitter) * whole - 1e-9 <= Backoff(first_s, longest_s, jitter).pause_s(failures) <= whole


@given(strategies.integers(0, 4_000_000_000), strategies.integers(0, 999_999))
def test_stamps_are_read_as_they_were_written(at_s: int, micros: int) -> None:
    assert seconds(timestamp(at_s + micros / 1e6)) == at_s
    assert abs(seconds(micro_timestamp(at_s + micros / 1e6)) - (at_s + micros / 1e6)) < 2e-6


def test_a_stamp_without_a_zone_is_in_utc() -> None:
    assert seconds("2023-11-14T22:13:20") == seconds("2023-11-15T00:13:20+02:00") == 1_700_000_000
