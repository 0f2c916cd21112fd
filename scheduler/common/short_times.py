"""Formats durations and ages as kubectl does, with at most two units."""

import time

from scheduler.common.apiserver import timestamps


def age(stamp: str, now: str = "", with_seconds: bool = True) -> str:
    """Format the age of a timestamp, or return "" if it is invalid.

    Pass the time of the scheduler's response as `now`, because the local clock may be wrong.
    """
    try:
        then_s = timestamps.seconds(stamp)
        now_s = timestamps.seconds(now) if now else time.time()
    except ValueError:
        return ""
    seconds = max(0, int(now_s - then_s))
    if with_seconds:
        return duration(seconds)
    return duration(seconds - seconds % 60) if seconds >= 60 else "<1m"


def duration(seconds: int) -> str:
    """Format a duration."""
    days, rest = divmod(seconds, 86_400)
    hours, rest = divmod(rest, 3600)
    minutes, seconds = divmod(rest, 60)
    parts = [f"{n}{unit}" for n, unit in ((days, "d"), (hours, "h"), (minutes, "m"), (seconds, "s")) if n]
    return "".join(parts[:2]) or "0s"
