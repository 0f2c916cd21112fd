"""Which sequences of readings make a workload idle or hung."""

import math

import pytest

from scheduler.core.model.activities import Activity
from scheduler.programs.service.replica.activity import readings, trends


def pod(uid="a", model="H100-SXM5-80GB", age_s=9000.0, **fields):
    return trends.PodUse(uid, 8, model, age_s, readings.Reading(8, 0, 0, 70, 0)._replace(**fields))


def spinning(watts, **fields):
    return pod(peak=100, sustained=100, watts=watts, **fields)


CASES = {
    "idle": ([[pod()]] * 11, "Idle"),
    "not for long enough": ([[pod()]] * 10, "Active"),
    "after an early burst": ([[spinning(600)]] + [[pod()]] * 11, "Idle"),
    "one request": ([[pod()]] * 11 + [[pod(peak=1)], [pod()]], "Active"),
    "one pod works": ([[pod(), pod("b", peak=40)]] * 11, "Active"),
    "downloads": ([[pod(age_s=60.0 * minute)] for minute in range(70)], "Active"),
    "never begins": ([[pod(age_s=60.0 * minute)] for minute in range(71)], "Idle"),
    "loads": ([[pod(moved_mib=900)]] * 11, "Active"),
    "not ready": ([[pod(age_s=None)]] * 11, "Unknown"),
    "after a long init container": ([[pod(age_s=None)]] + [[pod()]] * 30, "Active"),
    "a GPU without samples": ([[pod(gpus=7)]] * 11, "Unknown"),
    "no number": ([[pod(peak=math.nan)]] * 11, "Unknown"),
    "no memory metric": ([[pod(moved_mib=math.nan)]] * 11, "Unknown"),
    "no GPUs": ([[]] * 11, "Unknown"),
    "after an outage": ([[pod()]] * 11 + [[pod(gpus=0)], [pod()]], "Active"),
    "after missed polls": ([[pod()]] * 11 + [None, None, [pod()]], "Active"),
    "another pod": ([[pod()]] * 11 + [[pod("b")]], "Active"),
    "no utilisation at full power": ([[pod(watts=420)]] * 11, "Active"),
    "the same on a small GPU": ([[pod(watts=68, model="L4")]] * 11, "Active"),
    "the same on an unknown GPU": ([[pod(watts=200, model="")]] * 11, "Active"),
    "a loaded model": ([[pod(watts=115)]] * 11, "Idle"),
    "a lightly used server": ([[pod(peak=0.08)]] * 11, "Active"),
    "an L40S hangs from its start": ([[spinning(100, model="NVIDIA-L40S")]] * 11, "Hung"),
    "an L40S works": ([[spinning(300, model="NVIDIA-L40S")]] * 11, "Active"),
    "an unknown GPU hangs": ([[spinning(300, model="")]] + [[spinning(90, model="")]] * 11, "Hung"),
    "hung": ([[spinning(120)]] * 11, "Hung"),
    "waits for a stuck rank": ([[spinning(120), pod("b")]] * 11, "Hung"),
    "waits for a working rank": ([[spinning(120), spinning(600, uid="b")]] * 11, "Active"),
    "no power metric": ([[spinning(math.nan)]] * 11, "Active"),
    "a small GPU at its limit": ([[spinning(70, model="L4")]] * 11, "Active"),
    "a small GPU hangs": ([[spinning(70, model="L4")]] + [[spinning(25, model="L4")]] * 11, "Hung"),
}


@pytest.mark.parametrize("case", CASES)
def test_the_verdict_after_one_reading_a_minute(case):
    trend, (polls, expected) = trends.Trend(), CASES[case]
    for minute, pods in enumerate(polls):
        trend = trend if pods is None else trends.advance(trend, pods, 60.0 * minute)
    assert trend.activity(trends.Periods(600, 3600)) is Activity(expected)


@pytest.mark.parametrize(
    ("unused", "watts", "idle"), [([7] * 11, 70, 7), ([7] * 9 + [2, 7], 70, 2), ([7] * 11, 420, 0)]
)
def test_some_gpus_of_a_pod_are_idle_after_the_same_time(unused, watts, idle):
    trend = trends.Trend()
    for minute, count in enumerate(unused):
        trend = trends.advance(trend, [spinning(600, unused=count, unused_watts=watts)], 60.0 * minute)
    assert trend.idle_gpus(trends.Periods(600, 3600))["a"] == idle
