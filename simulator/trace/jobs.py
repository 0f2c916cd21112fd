"""The in-memory trace. Its columns hold a million jobs in tens of megabytes, and `Gang` objects are built on demand.

Nothing here reads files or draws random numbers.
"""

import dataclasses
import functools
import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, fields, is_dataclass, replace
from enum import StrEnum
from typing import Any, Required, TypedDict, Unpack

import numpy as np
from numpy.typing import ArrayLike, NDArray

from scheduler.common import bad_input
from scheduler.core.model import gangs
from scheduler.core.model.machine_models import catalog, gpu_models
from scheduler.core.model.requests import PodRequest
from simulator.trace import backlogs, caveats

type Floats = NDArray[np.float64]
type Ints = NDArray[np.int32]
type Texts = NDArray[Any]
"""Array of ``numpy.dtypes.StringDType``: short names are stored in place, 16 bytes each."""

TEXT = np.dtypes.StringDType()

_DIGEST_NAMES = {"NodeConstraints": "Admission"}
"""The names under which classes enter the digest of a generated trace. Stored results name their trace by that digest."""

LATER = frozenset(
    {
        *("resources", "caps", "device_rules", "alternatives", "closed", "apart", "preempts"),
        *("balances", "passing", "Admission.preferred", "device_tolerations", "followers", "roles_apart", "template"),
        *("recorded_on", "alike", "replica", "pod_priority", "top_priority", "inner", "together", "label_rules"),
        *("mixes", "serves", "resident", "gpu_parts", "guaranteed", "waits_in_place", "protected_pods", "timed"),
        *("communicates", "mixes_models"),
        *("restart_is_futile", "stateful", "separate_gpus", "parents", "recorded_gpus", "policy"),
        *("time_limit_s", "soft_limit_s", "keeps_order", "notice_s", "binds_directly", "division", "admitted_by"),
        "accepts_host_nics",
        *("sharing", "no_mig_mode", "companions", "Replica.service", "Replica.revision", "Replica.image_nodes"),
        *("resumable", "own_priority", "blocked_milli", "avoids_borrowing", "eviction_risk"),
    }
)
"""Fields of requests and gangs that release 0.1.0 did not have: unused, they leave the hash of a trace as it was."""


LATE_ELIGIBLE_NOTE = "could not start at submission, and arrive when they became eligible"


class TraceError(bad_input.BadInput):
    """Input that is no valid trace."""


class Assumed(StrEnum):
    """Flags for the properties of a job that the reader assumed, because the record lacks them."""

    PODS = "pods"  # how its GPUs are divided into pods
    DIVISIBLE = "divisible"  # that a pod which is too large for the machines can be split
    RESOURCES = "resources"  # CPU and memory
    TRAFFIC = "traffic"  # its collectives


@dataclass(frozen=True, slots=True)
class JobShape:
    """The request and the communication pattern of a job, stored once for all jobs that have the same.

    Attributes
    ----------
    gang : Gang
        Template; its name says what the shape is, the job's own name replaces it.
    communication_milli : int
        Share of the recorded run time that collectives took, per mille.
    message_bytes : int
        Size of one collective, which decides between latency and bandwidth.
    recorded_on : str
        Kind of machine on which the run times were recorded; "" if the trace does not say.
    recorded_gpus : str
        The GPU model on which they were recorded, where no kind of machine has it.
    assumed : frozenset of Assumed
        Which of its values are no facts. No replay reads it.
    """

    gang: gangs.Gang
    communication_milli: int = 0
    message_bytes: int = 0
    recorded_on: str = ""
    recorded_gpus: str = ""
    assumed: frozenset[Assumed] = dataclasses.field(default=frozenset(), compare=False)

    def __post_init__(self) -> None:
        if not 0 <= self.communication_milli <= 1000:
            raise ValueError(f"communication_milli must be 0..1000, got {self.communication_milli}")
        if self.message_bytes < 0:
            raise ValueError(f"message_bytes must not be negative, got {self.message_bytes}")
        if self.recorded_on and self.recorded_on not in catalog.KINDS:
            kinds = ", ".join(catalog.KINDS)
            raise ValueError(f"recorded_on names no machine, got {self.recorded_on!r}; there are {kinds}")


@dataclass(frozen=True, slots=True, eq=False)
class Trace:
    """Jobs in order of submission. Make one with `build`, which sorts, checks and freezes the columns.

    Attributes
    ----------
    sha256 : str
        Of the bytes that were read, or of the columns when the jobs were generated or derived.
    names : array of StringDType, shape (J,)
        Unique.
    submit_s, duration_s : ndarray of float64, shape (J,)
        When a job could first start, in seconds since the start of the trace: its submission, or the end of whatever held it
        back. Its run time on the hardware on which it was recorded.
    expected_s : ndarray of float64, shape (J,)
        Run time that the submitter declared; 0 when unknown.
    shape : ndarray of int32, shape (J,)
        Index into `shapes`.
    tenant : ndarray of int32, shape (J,)
        Index into `tenants`.
    priority : ndarray of int32, shape (J,)
    notes : tuple of str
        What the reader assumed or left out, for people; no part of the hash.
    began_s : float
        Unix time of second 0; 0 where the trace does not say it.
    recorded_wait_s : ndarray of float64, shape (J,), optional
        From `submit_s` to the start on the real cluster; NaN where unknown, None if the trace has no starts. No replay reads
        it, and it is no part of the hash.
    has_eligible_times : bool
        Whether the file said when dependencies and holds ended.
    waited_s : ndarray of float64, shape (J,), optional
        The wait so far of a job that never started, whose `duration_s` is an estimate. NaN for the others.
    templates : array of StringDType, shape (J,), optional
        The `Gang.template` of each job. As a part of the shapes, it would multiply them.
    submission : ndarray of int32, shape (J,), optional
        What `submissions.of` has found. No replay reads it, and it is no part of the hash.
    has_lost_work : bool
        Whether the run times include the work that jobs repeated after their evictions on the real cluster.
    """

    name: str
    sha256: str
    shapes: tuple[JobShape, ...]
    tenants: tuple[str, ...]
    names: Texts
    submit_s: Floats
    duration_s: Floats
    expected_s: Floats
    shape: Ints
    tenant: Ints
    priority: Ints
    notes: tuple[str, ...] = ()
    began_s: float = 0.0
    recorded_wait_s: Floats | None = None
    has_eligible_times: bool = False
    waited_s: Floats | None = None
    templates: Texts | None = None
    submission: Ints | None = None
    has_lost_work: bool = False

    def __len__(self) -> int:
        return len(self.submit_s)

    def gang(self, job: int) -> gangs.Gang:
        """Return the gang of one job."""
        shared = self.shapes[int(self.shape[job])].gang
        return replace(
            shared,
            name=str(self.names[job]),
            tenant=self.tenants[int(self.tenant[job])],
            priority=int(self.priority[job]),
            expected_s=float(self.expected_s[job]),
            template=shared.template if self.templates is None else str(self.templates[job]),
        )

    def job_templates(self) -> Texts:
        """Return the template of each job, "" for none."""
        if self.templates is not None:
            return self.templates
        return np.array([job_shape.gang.template for job_shape in self.shapes], dtype=TEXT)[self.shape]

    def backlog(self) -> NDArray[np.bool_]:
        """Return which jobs never started on the real cluster."""
        return np.zeros(len(self), dtype=np.bool_) if self.waited_s is None else ~np.isnan(self.waited_s)

    def has_outranked_jobs(self) -> bool:
        """Return whether any job has a lower priority than another."""
        return bool((self.priority != self.priority[:1]).any())

    def shape_counts(self) -> NDArray[np.int64]:
        """Return how many jobs have each shape."""
        return np.bincount(self.shape, minlength=len(self.shapes)).astype(np.int64)

    def requests(self) -> tuple[tuple[PodRequest, int], ...]:
        """Return the pod requests of all jobs and how many pods make each, sorted: a target workload."""
        counts: dict[PodRequest, int] = {}
        for job_shape, jobs in zip(self.shapes, self.shape_counts().tolist(), strict=True):
            for role in job_shape.gang.roles:
                counts[role.request] = counts.get(role.request, 0) + role.count * jobs
        return tuple(sorted((pod, count) for pod, count in counts.items() if count))

    def gpus(self) -> Floats:
        """Return the GPUs of each job, shares and MIG partitions as fractions."""
        per_shape = [gpus_of(job_shape.gang) for job_shape in self.shapes]
        return np.array(per_shape, dtype=np.float64)[self.shape]

    def head(self, jobs: int) -> Trace:
        """Return the first jobs."""
        return self.take(np.arange(min(max(jobs, 0), len(self))), f"head {jobs}")

    def take(self, rows: NDArray[np.int64], words: str) -> Trace:
        """Return some of the jobs; `words` says which, and goes into the hash."""
        columns = (self.names, self.submit_s, self.duration_s, self.expected_s, self.shape, self.tenant, self.priority)
        names, submit_s, duration_s, expected_s, shape_index, tenant, priority = (column[rows] for column in columns)
        return replace(
            self,
            sha256=_derived(words, self),
            names=_frozen(names),
            submit_s=_frozen(submit_s),
            duration_s=_frozen(duration_s),
            expected_s=_frozen(expected_s),
            shape=_frozen(shape_index),
            tenant=_frozen(tenant),
            priority=_frozen(priority),
            recorded_wait_s=None if self.recorded_wait_s is None else _frozen(self.recorded_wait_s[rows]),
            waited_s=None if self.waited_s is None else _frozen(self.waited_s[rows]),
            templates=None if self.templates is None else _frozen(self.templates[rows]),
            submission=None if self.submission is None else _frozen(self.submission[rows]),
        )

    def on_any_gpus(self) -> Trace:
        """Return the same jobs without the GPU models that they asked for."""
        shapes = []
        for job_shape in self.shapes:
            roles = tuple(replace(role, request=_on_any_gpus(role.request)) for role in job_shape.gang.roles)
            shapes.append(replace(job_shape, gang=replace(job_shape.gang, roles=roles)))
        return replace(self, sha256=_derived("any GPU model", self), shapes=tuple(shapes))

    def scale_load(self, factor: float) -> Trace:
        """Return the same jobs arriving `factor` times as fast; run times stay."""
        if not 0 < factor < np.inf:
            raise ValueError(f"load factor must be a positive number, got {factor}")
        submit_s = _frozen(self.submit_s / factor)
        return replace(self, sha256=_derived(f"load {factor!r}", self), submit_s=submit_s, recorded_wait_s=None)


class Columns(TypedDict, total=False):
    """The input of `build`: columns with one value for each job, and the values that apply to the whole trace.

    Attributes
    ----------
    shape, tenant : array
        Index into the shapes, and into `tenants`.
    expected_s : array
        Without it no job declares a run time.
    eligible_s, start_s : array
        When dependencies and holds ended, and when the job started, on the clock of `submit_s`; NaN where unknown.
    waited_s : array
        The wait so far of a job that never started, NaN for others. Such a job's run time is estimated.
    sha256 : str
        Without it the columns are hashed.
    """

    names: Required[ArrayLike]
    submit_s: Required[ArrayLike]
    duration_s: Required[ArrayLike]
    shape: Required[ArrayLike]
    expected_s: ArrayLike | None
    eligible_s: ArrayLike | None
    start_s: ArrayLike | None
    waited_s: ArrayLike | None
    templates: ArrayLike | None
    tenant: ArrayLike | None
    priority: ArrayLike | None
    tenants: Sequence[str]
    sha256: str
    notes: Sequence[str]
    began_s: float


def build(name: str, shapes: Sequence[JobShape], **given: Unpack[Columns]) -> Trace:
    """Sort jobs by the time when they could first start, then row, and freeze them.

    Raises
    ------
    TraceError
        Columns of different length, times that are negative or not finite, an index that points nowhere, or a name
        that occurs twice.
    """
    submit, eligible, start = (np.asarray(given["submit_s"], dtype=np.float64), *_recorded_times(given))
    notes = list(given.get("notes", ()))
    if eligible is not None:
        # A requeued job has the eligible time of its last run, which may follow the start of an earlier one.
        until = eligible if start is None else np.where(start < eligible, start, eligible)
        if late_count := int((until > submit).sum()):
            notes.append(f"{late_count} job{'s' * (late_count > 1)} {LATE_ELIGIBLE_NOTE}")
        submit = np.where(until > submit, until, submit)
    duration = np.asarray(given["duration_s"], dtype=np.float64)
    waited = np.asarray(given.get("waited_s"), dtype=np.float64)
    expected, tenant, priority = given.get("expected_s"), given.get("tenant"), given.get("priority")
    tenants = given.get("tenants", ("default",))
    columns = {
        "names": np.asarray(given["names"], dtype=TEXT),
        "submit_s": submit,
        "duration_s": np.where(np.isnan(waited), duration, 0.0),
        "expected_s": np.zeros(len(submit)) if expected is None else np.asarray(expected, dtype=np.float64),
        "shape": np.asarray(given["shape"], dtype=np.int32),
        "tenant": _zeros(submit) if tenant is None else np.asarray(tenant, dtype=np.int32),
        "priority": _zeros(submit) if priority is None else np.asarray(priority, dtype=np.int32),
    }
    if given.get("templates") is not None and ((templates := np.asarray(given["templates"], dtype=TEXT)) != "").any():
        columns["templates"] = templates
    _check(name, columns, len(shapes), len(tenants))
    order = np.argsort(submit, kind="stable")
    columns = {field: _frozen(column[order]) for field, column in columns.items()}
    digest = given.get("sha256") or _digest(columns, map(_text, shapes), tenants)
    trace = Trace(
        name=name,
        sha256=digest,
        shapes=tuple(shapes),
        tenants=tuple(tenants),
        notes=tuple(notes),
        began_s=given.get("began_s", 0.0),
        recorded_wait_s=None if start is None else _frozen(np.maximum(start - submit, 0.0)[order]),
        has_eligible_times=eligible is not None,
        has_lost_work=False,
        **columns,
    )
    return trace if np.isnan(waited).all() else with_backlog(trace, waited[order])


def with_backlog(trace: Trace, waited_s: Floats) -> Trace:
    """Return a trace in which the jobs with a wait so far have an estimated run time, no start, and a note."""
    waiting = ~np.isnan(waited_s)
    if not waiting.any():
        return trace
    known = np.where(waiting, np.nan, trace.duration_s)
    started = np.where(waiting, np.nan, np.nan if trace.recorded_wait_s is None else trace.recorded_wait_s)
    return replace(
        trace,
        duration_s=_frozen(backlogs.with_estimates(known, trace.expected_s, trace.gpus(), trace.tenant)),
        recorded_wait_s=None if np.isnan(started).all() else _frozen(started),
        waited_s=_frozen(waited_s),
        notes=(*trace.notes, *caveats.note("job", backlogs.ESTIMATED, trace.names[waiting].tolist())),
    )


def _recorded_times(given: Columns) -> tuple[Floats | None, Floats | None]:
    """Return the eligible times and the starts; None for a column without any value."""
    eligible, start = (np.asarray(given.get(field), dtype=np.float64) for field in ("eligible_s", "start_s"))
    return eligible if np.isfinite(eligible).any() else None, start if np.isfinite(start).any() else None


def concat(name: str, traces: Sequence[Trace]) -> Trace:
    """Merge traces into one by submission time; names get the trace's name in front when two traces share one.

    Raises
    ------
    TraceError
        Nothing to merge, or two traces of one name share a job name.
    """
    if not traces:
        raise TraceError("no traces to merge", file=name)
    shapes = list(dict.fromkeys(s for t in traces for s in t.shapes))
    tenants = list(dict.fromkeys(x for t in traces for x in t.tenants))
    row = {s: i for i, s in enumerate(shapes)}
    seat = {x: i for i, x in enumerate(tenants)}
    names = np.concatenate([t.names for t in traces])
    if len(np.unique(names)) < len(names):
        names = np.concatenate([np.strings.add(np.array(f"{t.name}/", dtype=TEXT), t.names) for t in traces])
    return build(
        name,
        shapes,
        names=names,
        submit_s=np.concatenate([t.submit_s for t in traces]),
        duration_s=np.concatenate([t.duration_s for t in traces]),
        expected_s=np.concatenate([t.expected_s for t in traces]),
        shape=np.concatenate([np.array([row[s] for s in t.shapes], dtype=np.int32)[t.shape] for t in traces]),
        tenant=np.concatenate([np.array([seat[x] for x in t.tenants], dtype=np.int32)[t.tenant] for t in traces]),
        tenants=tenants,
        priority=np.concatenate([t.priority for t in traces]),
        templates=np.concatenate([t.job_templates() for t in traces]),
        sha256=_derived("merge", *traces),
        notes=list(dict.fromkeys(note for t in traces for note in t.notes)),
    )


def gpus_of(gang: gangs.Gang) -> float:
    """Return the GPUs of a gang, shares and MIG partitions as fractions."""
    return sum(gpus_of_role(role) for role in gang.roles)


def gpus_of_role(role: gangs.Role) -> float:
    """Return the GPUs of the pods of a role, shares and MIG partitions as fractions."""
    pod = role.request
    if pod.mig:
        return round(role.count * pod.gpus * gpu_part(pod.mig), 6)  # seven sevenths are one
    return role.count * gpu_equivalents(pod)


@functools.cache
def gpu_part(mig: str) -> float:
    """Return the share of a GPU's compute slices that a MIG partition has; 1 for a profile that no known GPU has."""
    parts = [
        profile.compute / max(other.compute for other in model.mig)
        for model in gpu_models.MODELS.values()
        for profile in model.mig
        if profile.name == mig
    ]
    return min(parts, default=1.0)


def gpu_equivalents(pod: PodRequest) -> float:
    """Return the GPUs of one pod as the offered load of a Workload counts them: MIG partitions as one each.

    Otherwise a seed would draw other arrival times than it did.
    """
    return float(pod.gpus) if pod.mig else pod.total_gpu_milli / 1000


def _check(name: str, columns: dict[str, NDArray[Any]], shape_count: int, tenants: int) -> None:
    """Refuse columns that make no trace."""
    jobs = len(columns["submit_s"])
    for field, column in columns.items():
        if column.shape != (jobs,):
            raise TraceError(f"{len(column)} values for {jobs} jobs", file=name, field=field)
    for field in ("submit_s", "duration_s", "expected_s"):
        bad = ~(np.isfinite(columns[field]) & (columns[field] >= 0))
        if bad.any():
            row = int(bad.argmax())
            problem = f"job {columns['names'][row]}: must be a finite number of seconds, 0 or more"
            raise TraceError(problem, file=name, field=field, value=str(columns[field][row]))
    for field, size in (("shape", shape_count), ("tenant", tenants)):
        if jobs and not 0 <= columns[field].min() <= columns[field].max() < size:
            raise TraceError(f"an index is outside 0..{size - 1}", file=name, field=field)
    if jobs and (np.strings.str_len(columns["names"]) == 0).any():
        raise TraceError("a job has no name", file=name, field="name")
    twice = first_duplicate(columns["names"])
    if twice >= 0:
        raise TraceError("two jobs have this name", file=name, field="name", value=str(columns["names"][twice]))


def first_duplicate(names: Texts) -> int:
    """Return the first row whose name an earlier row has, or -1."""
    order = np.argsort(names, kind="stable")
    same = names[order][1:] == names[order][:-1]
    return int(order[1:][same].min()) if same.any() else -1


def _zeros(like: Floats) -> Ints:
    return np.zeros(len(like), dtype=np.int32)


def _frozen(column: NDArray[Any]) -> NDArray[Any]:
    column.flags.writeable = False
    return column


def _text(value: Any) -> str:
    """Write a shape as `repr` does, without the fields of `LATER` that have their defaults."""
    if isinstance(value, tuple):
        return f"({', '.join(map(_text, value))}{',' if len(value) == 1 else ''})"
    if not is_dataclass(value):
        return repr(value)
    kind = _DIGEST_NAMES.get(type(value).__name__, type(value).__name__)
    there = [
        row
        for row in fields(value)
        if (kind, row.name) != ("JobShape", "assumed")
        if LATER.isdisjoint((row.name, f"{kind}.{row.name}")) or getattr(value, row.name) != row.default
    ]
    arguments = ", ".join(f"{row.name}={_text(getattr(value, row.name))}" for row in there)
    return f"{kind}({arguments})"


def _digest(columns: dict[str, NDArray[Any]], shapes: Iterable[str], tenants: Iterable[str]) -> str:
    """Hash the columns, for traces that came from no file."""
    digest = hashlib.sha256()
    for field, column in columns.items():
        digest.update(field.encode())
        digest.update("\n".join(column.tolist()).encode() if column.dtype == TEXT else column.tobytes())
    digest.update("\n".join((*shapes, *tenants)).encode())
    return digest.hexdigest()


def _on_any_gpus(pod: PodRequest) -> PodRequest:
    return replace(pod, gpu_models=(), alternatives=tuple(map(_on_any_gpus, pod.alternatives)))


def _derived(words: str, *parents: Trace) -> str:
    """Return a hash that names the parents and what was done to them."""
    return hashlib.sha256("\n".join((words, *(p.sha256 for p in parents))).encode()).hexdigest()
