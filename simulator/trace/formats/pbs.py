"""The accounting logs of OpenPBS, PBS Professional and Torque: one event a line, as ``date;type;id;key=value ...``.

A run begins with a record S, and ends with E, or with R if the job is requeued.

References
----------
openpbs/openpbs, src/include/acct.h: the record types. Open XDMoD's manual: the resources in which sites count GPUs.
"""

import datetime
import math
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace

import numpy as np

from simulator.trace import bad_rows, caveats, cell_values, content, jobs, pods
from simulator.trace.formats import job_lists

RECORD = re.compile(r"^[ \t]*\d\d/\d\d/\d{4} \d\d:\d\d:\d\d;([A-Za-z]);([^;\n]*);(.*)", re.M)
PAIR = re.compile(r"""(?<!\S)([\w.-]+)=("[^"]*"|'[^']*'|\S*)""")
TOTALS = ("Resource_List.ngpus", "Resource_List.gpus", "Resource_List.gpu")
CHUNKS = ("exec_vnode", "Resource_List.select", "Resource_List.nodes")
TENANTS = ("account", "project", "group", "user")
NO_PROJECT = "_pbs_project_default"

REMEDY = "use the files of server_priv/accounting as the server wrote them"
WAITING_ARRAY = "waited as an array of unknown size, counted as one subjob"
NOTED = {
    "z": "had suspensions, which count as run time",
    "u": "released nodes early, so the GPU time is an estimate",
}
"""What the record types that are not replayed mean for a job."""


@dataclass(frozen=True, slots=True)
class _Record:
    file: str
    line: int
    kind: str
    job: str
    values: dict[str, str]
    stamp: str

    def error(self, field: str, problem: str) -> bad_rows.RowError:
        value = self.values.get(field, "")
        return bad_rows.RowError(problem, file=self.file, line=self.line, field=field, value=value, remedy=REMEDY)

    def number(self, field: str, text: str, most: float) -> int:
        if not re.fullmatch(r"[0-9]{1,10}", text) or int(text) > most:
            raise self.error(field, f"not a whole number from 0 to {most:.0f}")
        return int(text)

    def time(self, field: str) -> int:
        """Return a Unix time, or 0 if there is none."""
        return self.number(field, self.values.get(field, "0"), job_lists.MAX_SUBMIT_S)

    def local_s(self) -> float:
        """Return when the record was written, by the server's clock and as if its time zone were UTC; NaN for no date."""
        try:
            return datetime.datetime.strptime(f"{self.stamp} Z", "%m/%d/%Y %H:%M:%S %z").timestamp()
        except ValueError:
            return math.nan


def is_log(head: str) -> bool:
    return RECORD.search(head) is not None


def read(file: str, data: bytes, name: str, size: pods.PodSize = pods.DEFAULT, tenant: str = "") -> jobs.Trace:
    """Make a trace with one job for each run, or raise `TraceError`. `tenant` is a key to use instead of `TENANTS`."""
    skipped = bad_rows.Skipped()
    records, found = list(_records(file, data, skipped)), caveats.Caveats("job")
    skipped.check(len(records))
    begun = {re.sub(r"\[\d+\]", "[]", each.job) for each in records if "[]" not in each.job or each.kind == "E"}
    records = [each for each in records if "[]" not in each.job or each.job not in begun]
    runs = list(_runs(records, found))
    stops = {each.job: each for each in records if each.kind in "ADE"}
    if tenant and not any(tenant in record.values for record in records):
        raise jobs.TraceError("no record has this key", file=file, field=tenant, remedy="use user, group or queue")
    ran, keys = [record for record, _, _ in runs], (tenant,) if tenant else TENANTS
    listed = job_lists.JobList(
        names=[each.job for each in ran],
        job_names=[each.values.get("jobname", "") for each in ran],
        submit_s=np.array([each.time("ctime") or each.time("qtime") or math.nan for each in ran], dtype=np.float64),
        duration_s=np.array([end - each.time("start") for each, _, end in runs], dtype=np.float64),
        gpus=np.array([_gpus(each, found) for each in ran], dtype=np.int64),
        tenants=[next((own for own in map(each.values.get, keys) if own and own != NO_PROJECT), "") for each in ran],
        expected_s=np.array([_limit_s(each) for each in ran]),
        eligible_s=np.array([eligible or math.nan for _, eligible, _ in runs], dtype=np.float64),
        start_s=np.array([each.time("start") or math.nan for each in ran], dtype=np.float64),
        waited_until_s=np.array([_waited_until(each, stops.get(each.job)) for each in ran], dtype=np.float64),
    )
    reservations = dict.fromkeys(each.job for each in records if each.kind == "B")
    notes = [
        *skipped.notes(),
        *found.notes(),
        *caveats.note("reservation", "left out: only the jobs inside count", reservations),
    ]
    return job_lists.trace(name, replace(listed, notes=notes), size, content.sha256(data), file)


def _waited_until(queued: _Record, stop: _Record | None) -> float:
    """Return `JobList.waited_until_s` for a job's last record. That of a held job has the eligible time 0."""
    if queued.time("start") or queued.values.get("etime") == "0":
        return math.nan
    if stop is None:
        return math.inf
    return stop.time("end") or (queued.time("qtime") or queued.time("ctime")) + stop.local_s() - queued.local_s()


def _records(file: str, data: bytes, skipped: bad_rows.Skipped) -> Iterator[_Record]:
    for number, line in enumerate(content.text(file, data).split("\n"), 1):
        if line.strip() and not line.lstrip().startswith("#"):
            try:
                yield from _checked(file, number, line)
            except bad_rows.RowError as error:
                skipped.errors.append(error)


def _checked(file: str, number: int, line: str) -> Iterator[_Record]:
    """Yield the record of a line, or raise `RowError` if any value that is read later is invalid."""
    if not (match := RECORD.match(line)):
        raise bad_rows.RowError("not a record of a PBS accounting log", file=file, line=number, remedy=REMEDY)
    pairs = PAIR.findall(match[3])
    values = {key: value.strip("\"'") for key, value in pairs}
    record = _Record(file, number, match[1], match[2].strip(), values, line.partition(";")[0].strip())
    if sum(key == "ctime" for key, _ in pairs) > 1:
        raise record.error("ctime", "two records on one line")
    if "[]" in record.job and record.kind not in "QADE":  # an array's own records span those of its subjobs
        return
    if record.kind in "QSRE":
        start, end, *_ = map(record.time, ("start", "end", "ctime", "qtime", "etime"))
        if (record.kind == "E" and not end) or 0 < end < start:
            raise record.error("end", "missing, or before the start")
        _gpus(record, caveats.Caveats("job"))
        _limit_s(record)
    yield record


def _runs(records: list[_Record], found: caveats.Caveats) -> Iterator[tuple[_Record, int, int]]:
    """Yield the last record of each run, when the run could have started, and its end. Files may come in any order.

    A job without a run has its record Q and the end 0, if that record has its request.
    """
    by_job: dict[str, dict[int, _Record]] = {}
    now = 0
    for record in records:
        if record.kind in NOTED:
            found.add(record.job, NOTED[record.kind])
        if record.kind not in "QSRE":
            continue
        runs, start, end = by_job.setdefault(record.job, {}), record.time("start"), record.time("end")
        now = max(now, start, end, record.time("qtime"))
        if start and (start not in runs or end > runs[start].time("end")):
            runs[start] = record
    stopped = {record.job for record in records if record.kind in "AD"}
    ended = {record.job for record in records if record.kind == "E"}
    queued = {record.job: record for record in records if record.kind == "Q" and "ctime" in record.values}
    for job, runs in by_job.items():
        if not runs and job in queued:
            found.add(job, *[WAITING_ARRAY] * ("[]" in job))
            yield queued[job], queued[job].time("etime") or queued[job].time("ctime"), 0
        elif not runs:
            found.add(job, f"left out: {job_lists.NEVER_RAN}")
        requeued = 0
        for start, record in sorted(runs.items()):
            end = record.time("end")
            if not end and (job in stopped or start < max(runs)):
                found.add(job, "had a run without an end, whose GPU time is missing")
                continue
            if not end:
                found.add(job, job_lists.STILL_RAN)
            yield record, max(record.time("etime"), requeued), end or now
            requeued = end
        if runs and (last := runs[max(runs)]).kind == "R" and requeued and job not in stopped and job not in ended:
            yield replace(last, values=last.values | {"start": "0"}), requeued, 0


def _gpus(record: _Record, found: caveats.Caveats) -> int:
    """Return a job's GPUs: the server's total, or else the sum over chunks such as ``2:ncpus=8:ngpus=4+1:ngpus=1``."""
    values, most = record.values, job_lists.MAX_GPUS
    for field in TOTALS:
        if total := record.number(field, values.get(field, "0"), most):
            return total
    for field in CHUNKS:
        total = 0
        for chunk in values.get(field, "").split("+"):
            if each := re.search(r"(?:^|:)n?gpus?=([^:)#]*)", chunk):
                count = chunk.partition(":")[0]
                copies = record.number(field, count, most) if count.isdecimal() and field != "exec_vnode" else 1
                total += copies * record.number(field, each[1], most)
        if total:
            return record.number(field, str(total), most)
    for field, value in values.items():
        if field.lower().startswith(("resource_list.", "exec_gpus")) and re.search(
            r"gpu\w*[=:][^0]", f"{field}={value}", re.I
        ):
            found.add(record.job, f"requested {field}, which is not counted")
    return 0


def _limit_s(record: _Record) -> float:
    text = record.values.get("Resource_List.walltime", "0")
    seconds = float(text) if text.isdecimal() else cell_values.span(text)
    if seconds is None:
        raise record.error("Resource_List.walltime", "no duration such as 04:30:00")
    return seconds
