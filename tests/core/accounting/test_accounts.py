"""The account adds up, stays small, and tells what it does not know."""

import csv
import io
import random
from dataclasses import replace

import click
import pytest

from scheduler.core.accounting import accounts, gpu_meters, statements
from scheduler.core.accounting.accounts import DAY_S, HOUR_S, Key, State
from scheduler.core.gang import events
from scheduler.core.model.activities import Activity
from scheduler.core.model.advance_reservations import AdvanceReservation
from scheduler.kubectl import usage_views
from scheduler.programs.service.metrics import usage
from scheduler.programs.service.replica import usage_records
from tests.support import small_core

TRAIN = events.GangSubmitted(small_core.gang("train", 6))
URGENT = events.GangSubmitted(small_core.gang("urgent", 1, priority=9))


def hourly(*steps):
    """Return the account of 24 GPUs with one event at the start of each hour."""
    machine = small_core.core(preempt=True)
    meter = gpu_meters.Meter(machine, accounts.Account())
    for hour, event in enumerate(steps):
        meter.record_decision(event, machine.handle(event, hour * HOUR_S), hour * HOUR_S)
        meter.refresh_usage_of_changed_nodes(hour * HOUR_S)
    meter.account.accrue_usage_until(len(steps) * HOUR_S)
    return meter.account


def booking(tenant):
    return events.CalendarChanged((AdvanceReservation("r", HOUR_S, 2 * HOUR_S, tenant, gpus=8),))


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ((TRAIN, events.GangFinished("train")), {"used": 24, "free": 24, "idle": None}),
        ((TRAIN, events.ActivityChanged("train", Activity.ACTIVE)), {"used": 48, "idle": 0}),
        ((TRAIN, *(events.ActivityChanged("train", each) for each in Activity)), {"used": 72, "idle": 48}),
        ((TRAIN, events.CheckpointWritten("train", 1800), URGENT), {"used": 16, "lostToEvictions": 36}),
        ((events.GangSubmitted(replace(TRAIN.gang, serves=True)), URGENT), {"used": 28, "lostToEvictions": 0}),
        ((TRAIN, events.ActivityChanged("train", Activity.IDLE), URGENT), {"idle": 24, "lostToEvictions": 0}),
        ((TRAIN, events.NodeFailed("r0n0")), {"used": 0, "lostToFailures": 24, "unavailable": 4}),
        ((TRAIN, events.NodeCordoned("r0n0")), {"used": 48, "unavailable": 0}),
        ((events.DeviceFailed("r0n0", 1), events.DeviceRepaired("r0n0", 1)), {"unavailable": 1}),
        ((TRAIN, events.Occupied("pod", "r0n0", small_core.gpus(3)), events.GangFinished("train")), {"used": 50}),
        ((booking("ml"), events.Tick(), events.Tick()), {"reserved": 8}),
        ((booking(""), events.Tick(), events.Tick()), {"unavailable": 8}),
        (
            (TRAIN, events.TopologyChanged(small_core.compiled(small_core.NAMES[1:]))),
            {"lostToFailures": 24, "total": 44},
        ),
    ],
)
def test_each_hour_has_one_state(steps, expected):
    expected = {"total": 24 * len(steps)} | expected
    total = statements.build_usage_statement(hourly(*steps), ()).total
    assert {state: total[state] for state in expected} == expected


def test_a_loss_is_booked_in_its_own_hours_and_lowers_no_counter():
    account = hourly(TRAIN, events.CheckpointWritten("train", 1800), URGENT)
    assert [each["lostToEvictions"] for each in statements.build_usage_statement(account, ()).periods.values()] == [
        12,
        24,
        0,
    ]
    assert statements.build_usage_statement(account, (), since=1.5 * HOUR_S).since == HOUR_S
    spent, lost = (sum(each.value for each in family.samples) / HOUR_S for family in usage.families(account))
    assert (spent, lost) == (72, 36)


@pytest.mark.parametrize(("gap_s", "estimated_s", "missing"), [(900, 900, 0), (7200, 0, 48)])
def test_a_gap_between_leaders_is_estimated_or_missing(gap_s, estimated_s, missing):
    earlier, later = hourly(TRAIN), accounts.Account(HOUR_S + gap_s, HOUR_S + gap_s)
    later.merge_previous_leader_account(usage_records.decode(usage_records.encode(earlier)), earlier.rates, 60)
    summed = statements.build_usage_statement(later, ())
    assert (summed.since, summed.estimated_s, summed.total["missing"]) == (0, estimated_s, missing)
    assert summed.total["total"] == 24 + 24 * gap_s / HOUR_S


@pytest.mark.parametrize(("entries", "size"), [(1000, 1 << 20), (20_000, 40_000), (100, 1 << 20)])
def test_the_record_stays_small_and_keeps_the_sums_of_tenants(monkeypatch, entries, size):
    monkeypatch.setattr(accounts, "MAX_ENTRIES", entries)
    monkeypatch.setattr(usage_records, "MAX_BYTES", size)
    account, draw = accounts.Account(), random.Random(0)
    for step in range(1200):
        key = Key(f"t{step % 2}", f"ml/{draw.randbytes(60).hex()}", "H100", State.USED)
        account.adjust_current_gpu_usage({key: 1000}, step * 2 * HOUR_S)
        account.adjust_current_gpu_usage({key: -1000}, (step + 1) * 2 * HOUR_S)
    account.accrue_usage_until(100 * DAY_S)
    text = usage_records.encode(account)
    read = usage_records.decode(text)
    assert len(text) <= size and sum(len(each.gpu_s) for each in read.periods.values()) <= entries
    summed = statements.build_usage_statement(read, ["tenant"])
    assert summed.since == 8 * DAY_S if entries > 100 else summed.since > 8 * DAY_S
    assert [each["used"] for each in summed.rows.values()] == [(summed.until - summed.since) / HOUR_S / 2] * 2
    assert ("", "ml/(other)", "") in statements.build_usage_statement(read, ["workload"]).rows


@pytest.mark.parametrize("name", ["=1+1", "+a", "-a", "@a", " =a", "a;=b", "a\n=b", "\t=a", '"=a', "\uff1da"])
def test_names_stay_text_in_csv(name):
    hours, out = {"idle": None, "reserved": 0.5, "total": 2.0}, io.StringIO()
    row = dict.fromkeys(statements.DIMENSIONS, name) | {"hours": hours}
    answer = usage_views.priced({"since": "a", "until": "b", "total": hours, "rows": [row], "notes": []}, {name: 3})
    usage_views.as_csv(out, answer, statements.DIMENSIONS)
    _, cells = csv.reader(out.getvalue().splitlines())
    assert cells[5:] == ["", "0.5", "2.0", "4.5", "1.5"]
    assert all(part[0] in "'a?" for cell in cells[2:5] for part in cell.split(";"))


@pytest.mark.parametrize("price", ["", "H100", "H100=", "-1", "nan", "inf", "2,5"])
def test_a_wrong_price_is_refused(price):
    with pytest.raises(click.UsageError, match="--price"):
        usage_views.read_prices([price])


def test_hidden_workloads_are_in_no_sum():
    summed = statements.build_usage_statement(
        hourly(TRAIN, URGENT), ["workload"], is_workload_visible=lambda name: name == "urgent"
    )
    assert list(summed.rows) == [("", "urgent", "")] and summed.total["total"] == 4
    assert [each["total"] for each in summed.periods.values()] == [0, 4]
