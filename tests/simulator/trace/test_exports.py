"""Exports as a running Slurm and other programs write them."""

import pytest

from simulator.trace import jobs
from simulator.trace.formats import job_lists, slurm
from tests.simulator.trace.record_files import read

HEADER = "JobID|Submit|Eligible|Start|End|ElapsedRaw|State|Reason|AllocTRES\n"
RAN = "1|10|10|10|1010|1000|REQUEUED|PartitionTimeLimit|gres/gpu=8\n"
TAGGED = """\
%YAML 1.1
--- !!map
!!str errors: !!seq []
!!str jobs: !!seq
- !!map
  !!str job_id: !!int 5
  !!str container: !!null null
  !!str time: !!map {submission: !!int 10, start: !!int 10, elapsed: !!int 80}
  !!str tres: {allocated: [{type: gres, name: gpu, count: !!int 4}]}
- !!map
  !!str job_id: !!int 6
  !!str state: {current: PENDING, reason: InvalidQOS}
  !!str time: {submission: 10, eligible: 10}
  !!str tres: {requested: [{type: gres, name: gpu, count: 4}]}
...
"""


@pytest.mark.parametrize(
    ("job", "eligible", "reason", "note"),
    [
        (2, 20, "PartitionTimeLimit", "because of PartitionTimeLimit"),
        (2, 20, "QOSMaxGRESPerJob", "because of QOSMaxGRESPerJob"),
        (2, 20, "MaxMemPerLimit", "because of MaxMemPerLimit"),
        (2, 9000, "ReservationDeleted", "because of ReservationDeleted"),
        (2, 20, "ReservationInvalid", "because of ReservationInvalid"),
        (2, 20, "BurstBufferOperation", "because of BurstBufferOperation"),
        (2, 20, "Reservation", ""),
        (2, 20, "JobHeldAdmin", job_lists.HELD),
        (1, 141, "JobHeldUser", job_lists.HELD),
        (2, "Unknown", "Dependency", job_lists.HELD),
        (2, 9000, "BeginTime", job_lists.HELD),
        (2, 141, "JobHeldUser", ""),
        (2, 141, "Dependency", ""),
        (2, 20, "QOSMaxGRESPerUser", ""),
        (2, 20, "None", ""),
    ],
)
def test_a_job_that_more_gpus_would_not_start_is_left_out_and_named(tmp_path, job, eligible, reason, note):
    trace = read(tmp_path, f"{HEADER}{RAN}{job}|20|{eligible}|Unknown|Unknown|0|PENDING|{reason}|gres/gpu=16\n")
    assert len(trace) == (1 if note else 2) and slurm.NO_REASONS not in trace.notes
    assert [each.endswith(f"{note} ({job})") for each in trace.notes if "left out" in each] == [True] * bool(note)


@pytest.mark.parametrize(("field", "stated"), [("ElapsedRaw", "60"), ("Elapsed", "01:00")])
def test_start_and_end_stand_in_for_an_empty_elapsed_time(tmp_path, field, stated):
    rows = (f"{job}|10|10|10|510|{cell}|COMPLETED|None|gres/gpu=8\n" for job, cell in enumerate((stated, "")))
    assert read(tmp_path, HEADER.replace("ElapsedRaw", field) + "".join(rows)).duration_s.tolist() == [60, 500]


def test_a_backlog_without_reasons_asks_for_them(tmp_path):
    text = f"{HEADER.replace('Reason', 'Comment')}{RAN}2|20|20|Unknown|Unknown|0|PENDING||gres/gpu=16\n"
    assert slurm.NO_REASONS in read(tmp_path, text).notes


@pytest.mark.parametrize("second", ["10|100|90", "40|100|60"])
def test_a_resized_job_counts_with_each_size_for_its_time(tmp_path, second):
    text = f"{HEADER}3|9|9|10|40|30|RESIZING|None|gres/gpu=4\n3|40|40|{second}|COMPLETED|None|gres/gpu=2\n"
    trace = read(tmp_path, text * 2)
    assert list(zip(trace.submit_s, trace.duration_s, trace.gpus(), strict=True)) == [(9, 30, 4), (40, 60, 2)]


def test_yaml_with_a_directive_and_tags(tmp_path):
    trace = read(tmp_path, TAGGED * 2)
    assert (trace.gpus() * trace.duration_s).tolist() == [320] and "InvalidQOS (6)" in str(trace.notes)


@pytest.mark.parametrize(
    ("times", "unit"),
    [
        ("SubmitTime,StartTime,EndTime", 1),
        ("submit_ms,startTimeMs,End (ms)", 1000),
        ("SUBMITTIME,starttime,endedAt", 1),
    ],
)
def test_columns_of_times_are_guessed_with_their_unit(tmp_path, times, unit):
    trace = read(tmp_path, f"JobId,{times},NumGPUs\na,{5_000_000 * unit},{5_000_010 * unit},{5_000_070 * unit},2\n")
    assert (*trace.submit_s, *trace.recorded_wait_s, *trace.duration_s) == (5_000_000, 10, 60)


@pytest.mark.parametrize(
    ("columns", "cells", "seconds", "note"),
    [
        ("submit,duration", "1793000000000,3600000", 3_600_000, "call the column duration_ms"),
        ("submit_ms,duration", "5000,3600", 3600, "call the column duration_ms"),
        ("submit,duration_ms,requested_time", "1793000000000,3600000,7200", 3600, "requested_time_ms"),
        ("submit,end,duration", "1793000000000,1793003700000,3600000", 3600, "read as milliseconds"),
        ("submit,end,duration", "1793000000000,1793003700000,3600", 3600, ""),
        ("submit,duration_ms", "1793000000000,3600000", 3600, ""),
        ("submit,duration_sec", "1793000000000,3600", 3600, ""),
        ("submit,duration", "1793000000000,1:00:00", 3600, ""),
        ("submit,duration", "1793000000,3600", 3600, ""),
    ],
)
def test_the_unit_of_a_duration_beside_milliseconds_is_found_or_reported(tmp_path, columns, cells, seconds, note):
    trace = read(tmp_path, f"id,gpus,{columns}\na,8,{cells}\n")
    assert trace.duration_s.tolist() == [seconds]
    assert [note in each for each in trace.notes if "milliseconds" in each] == [True] * bool(note)


@pytest.mark.parametrize("header", ["name,submit_s,duration_s,gpus", "id,submit,duration,gpus"])
@pytest.mark.parametrize("times", ["5000000000,60000", "0,400000000"])
def test_times_that_are_too_large_get_a_remedy(tmp_path, header, times):
    with pytest.raises(jobs.TraceError, match="for milliseconds"):
        read(tmp_path, f"{header}\na,{times},1\n")
