"""The three files of a record. The observer writes them and the simulator reads them.

`TRACE` has a row for each job in the simulator's own columns, followed by what happened to the job. `FLEET` is a dump of
every node with accelerators that was seen. `STATE` has the rest, and commits the other two: rows after its `last_job` were
appended by a process that was killed before it could say so. All times are seconds since 1970.
"""

import csv
import io
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from enum import StrEnum

import msgspec
import pydantic

from scheduler.common import bad_input
from scheduler.model import gangs, requests

TRACE, FLEET, STATE = FILES = "trace.csv", "fleet.json", "state.json"

VERSION = 1

COLUMNS = (
    *("name", "submit_s", "duration_s", "expected_s", "tenant", "priority"),
    *("pods", "gpus", "cpu_milli", "memory_mib", "min_member", "required_level", "preferred_level", "roles"),
    *("state", "eligible_s", "first_start_s", "start_s", "end_s", "estimated", "template", "serves", "pod_runs"),
)
HEADER = f"{','.join(COLUMNS)}\n".encode()

PENDING, GATED = -1, -2
"""In `Job.pods`, for a pod that has no node."""

ROLES = pydantic.TypeAdapter(tuple[gangs.Role, ...])

_FORMULA = re.compile("(^|;)(['\" ]*[-=+@\uff0d\uff1d\uff0b\uff20])")
"""As `simulator.trace.spreadsheets` has it, which needs packages that the scheduler's image lacks."""

Interval = tuple[int, int]
Files = Mapping[str, bytes]


class RecordError(bad_input.BadInput):
    """Files that are no record, or a damaged one."""


class JobState(StrEnum):
    """The column ``state``. Only an export has jobs that have not ended."""

    SUSPENDED = "suspended"
    WAITING = "waiting"
    RUNNING = "running"
    ENDED = "ended"


class PodRun(msgspec.Struct, array_like=True):
    """A pod on a node, or pods that followed each other there. `gpus` counts whole ones; `end_s` is 0 while it runs."""

    node: str
    gpus: int
    start_s: int
    end_s: int = 0
    succeeded: bool = False


class Shape(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a job asks for, as the trace has it. `roles` is JSON, or "" where the numbers of one pod say everything."""

    pods: int = 0
    gpus: int = 0
    cpu_milli: int = 0
    memory_mib: int = 0
    min_member: int = 0
    required_level: str = ""
    preferred_level: str = ""
    roles: str = ""
    tenant: str = ""
    priority: int = 0
    expected_s: float = 0.0
    template: str = ""
    serves: bool = False

    @property
    def needed(self) -> int:
        """Return how many pods have to run together."""
        return self.min_member or self.pods


class Job(msgspec.Struct, omit_defaults=True):
    """One run of a gang, from its arrival until it has no pods. A retry or a requeue is another job.

    Attributes
    ----------
    gang : str
        Its key.
    submit_s : int
        When it was created, or requeued by Kueue.
    ready_s : int
        When the last of its pods so far was created or ungated.
    queued_s : int
        The same once it has enough such pods to start, 0 before: from then on it waits for the scheduler.
    last_start_s : int
        When the last pod started that it needs; 0 before.
    end_s : int
        When the last of its pods so far ended.
    estimated : bool
        A pod of it ended while nobody watched, and left no time.
    pods : dict of UID to int
        Those that have not ended, each with its index in `runs`, or `PENDING` or `GATED`.
    """

    name: str
    gang: str
    submit_s: int
    shape: Shape = Shape()
    ready_s: int = 0
    queued_s: int = 0
    last_start_s: int = 0
    end_s: int = 0
    estimated: bool = False
    runs: list[PodRun] = []
    pods: dict[str, int] = {}


class NodeHistory(msgspec.Struct, omit_defaults=True):
    """When a node took pods; the last interval ends with 0 while it does. A `sliced` node gives out parts of GPUs as GPUs."""

    in_service: list[Interval] = []
    sliced: bool = False
    gone_s: int = 0


class State(msgspec.Struct):
    """The file `STATE`.

    Attributes
    ----------
    observed : list of Interval
        When the observer saw the cluster. What lies between two of them is a gap.
    numbered : int
        Jobs so far; the names of jobs end in their numbers.
    last_job : str
        Name in the last committed row of `TRACE`, "" for none.
    jobs : dict of name to Job
        Those that have not ended.
    finished_pods : set of UID
        Pods that still exist and must not be recorded again.
    admissions : dict of UID to int
        Workloads of Kueue, each with the time of the last admission that is a part of some job.
    trimmed : bool
        Whether the oldest part was dropped for the size limit.
    exported_jobs : int or None
        The rows of an export, whose trace has all jobs; None in the observer's own folder.
    """

    version: int
    observed: list[Interval] = []
    level_labels: list[str] = []
    nodes: dict[str, NodeHistory] = {}
    numbered: int = 0
    last_job: str = ""
    jobs: dict[str, Job] = {}
    finished_pods: set[str] = set()
    admissions: dict[str, int] = {}
    trimmed: bool = False
    exported_jobs: int | None = None


def shape_of(gang: gangs.Gang) -> Shape:
    """Return the columns of a gang."""
    roles, constraint = gang.roles, gang.constraint
    if len(roles) == 1 and constraint == gangs.TopologyConstraint():
        roles, constraint = (replace(roles[0], constraint=constraint),), roles[0].constraint
    pod = max((role.request for role in roles), key=lambda request: request.gpus)
    plain = gangs.Role(roles[0].name, gang.size, requests.PodRequest(pod.cpu_milli, pod.memory_mib, pod.gpus))
    return Shape(
        pods=gang.size,
        gpus=pod.gpus,
        cpu_milli=pod.cpu_milli,
        memory_mib=pod.memory_mib,
        min_member=gang.min_member,
        required_level=constraint.required,
        preferred_level=constraint.preferred,
        roles="" if roles == (plain,) else ROLES.dump_json(roles, exclude_defaults=True).decode(),
        tenant=gang.tenant,
        priority=gang.priority,
        expected_s=gang.expected_s,
        template=gang.template,
        serves=gang.serves,
    )


def rows(jobs: Iterable[Job], open_until_s: int = 0) -> bytes:
    """Return the lines of jobs that have ended, or of those that have not at a given time."""
    text = io.StringIO()
    writer = csv.DictWriter(text, COLUMNS, lineterminator="\n")
    writer.writerows({name: _cell(value) for name, value in _row(job, open_until_s).items()} for job in jobs)
    return text.getvalue().encode()


def _row(job: Job, open_until_s: int) -> dict[str, object]:
    end_s = open_until_s or job.end_s
    first_start_s = min((run.start_s for run in job.runs), default=0)
    state = JobState.RUNNING if job.last_start_s else JobState.WAITING if job.queued_s else JobState.SUSPENDED
    return msgspec.structs.asdict(job.shape) | {
        "name": job.name,
        "submit_s": job.submit_s,
        "duration_s": max(0, end_s - (job.last_start_s or first_start_s or end_s)),
        "state": state if open_until_s else JobState.ENDED,
        "eligible_s": job.queued_s or "",
        "first_start_s": first_start_s or "",
        "start_s": job.last_start_s or "",
        "end_s": "" if open_until_s else end_s,
        "estimated": job.estimated,
        "pod_runs": msgspec.json.encode(job.runs).decode(),
    }


def _cell(value: object) -> object:
    """Keep a row on one line, and users' text from being a spreadsheet's formula."""
    if isinstance(value, str):
        text = value if value.isprintable() else "".join(each if each.isprintable() else "?" for each in value)
        return _FORMULA.sub(r"\1'\2", text)
    return int(value) if isinstance(value, bool) else value


def read_state(data: bytes | str, file: str = STATE) -> State:
    """Decode the file `STATE`.

    Raises
    ------
    RecordError
    """
    remedy = "use a copy of the record, or move its folder away to start a new one"
    try:
        state = msgspec.json.decode(data, type=State)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise RecordError(f"not the state of a record: {error}", file=file, remedy=remedy) from error
    if state.version != VERSION:
        raise RecordError(f"the record is of version {state.version}", file=file, remedy="use a newer Muster")
    return state


def committed(trace: bytes, state: State, file: str = TRACE) -> bytes:
    """Return the observer's trace without the rows that were not committed.

    Raises
    ------
    RecordError
        Committed rows are missing.
    """
    if not state.last_job:
        return HEADER
    last = trace.rfind(f"\n{state.last_job},".encode())
    end = trace.find(b"\n", last + 1)
    if last < 0 or end < 0:
        problem = f"the row of job {state.last_job} is missing or cut off"
        raise RecordError(
            problem, file=file, remedy="use a copy of the record, or move its folder away to start a new one"
        )
    return trace[: end + 1]


def exported(state: State, trace: bytes) -> tuple[State, bytes]:
    """Return a committed state and trace with the jobs that have not ended as rows too."""
    whole = trace + rows(state.jobs.values(), state.observed[-1][1] if state.observed else 0)
    count = whole.count(b"\n") - 1
    return msgspec.structs.replace(state, jobs={}, finished_pods=set(), admissions={}, exported_jobs=count), whole


def dump(objects: Sequence[bytes]) -> bytes:
    """Return the file `FLEET` of API objects in JSON."""
    return b'{"apiVersion":"v1","kind":"List","items":[\n' + b",\n".join(objects) + b"\n]}\n"
