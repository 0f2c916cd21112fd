"""``kubectl muster report``: gets the observer's record, has the simulator replay it, and writes the comparison."""

import importlib
import io
import sys
import textwrap
import time
import zipfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import click

from scheduler.common import bad_input, scheduler_client
from scheduler.common.apiserver import errors, port_forwards
from scheduler.installation import observer_findings, programs
from scheduler.kubectl import tables

FILES = ("trace.csv", "fleet.json", "state.json")
"""The files of an observer record. They are repeated here because the record module needs the `sim` extra."""

QUIET_S = 2.0
"""The minimum interval between progress lines."""

WIDTH = 110

NAMED = 20
"""The maximum number of jobs that the text names as faring worse."""

Files = Mapping[str, bytes]


async def fetch(where: scheduler_client.Location, namespace: str) -> Files:
    """Download the job history that Muster recorded in observe mode, and return its files by name. Raises `Unreachable`."""
    try:
        if where.server:
            async with scheduler_client.scheduler(where) as observer:
                data = await observer.api.request("GET", observer_findings.RECORD_PATH)
        else:
            data = await _forwarded(where, namespace)
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            return {name: archive.read(name) for name in FILES}
    except (zipfile.BadZipFile, KeyError) as error:
        raise scheduler_client.Unreachable(
            "the response is not a record; check that --server is the observer"
        ) from error
    except errors.FAILED as error:
        remedy = "kubectl muster doctor says whether the observer runs"
        if isinstance(error, errors.ApiError) and error.status == 403:
            remedy = (
                f"ask for the RBAC permissions list on pods, and get and create on pods/portforward, in {namespace}"
            )
        cause = str(error) or type(error).__name__
        raise scheduler_client.Unreachable(f"the record can't be fetched: {cause}; {remedy}") from error


async def _forwarded(where: scheduler_client.Location, namespace: str) -> bytes:
    async with scheduler_client.api_server(where) as api:
        pods = await observer_findings.pods(api, namespace)
        if not pods:
            remedy = "install the chart with mode=observe, name its namespace by -n, or a saved record by --from"
            raise scheduler_client.Unreachable(f"namespace {namespace} has no observer; {remedy}")
        if observer_findings.phase(pods[0]) != "Running":
            finding = observer_findings.of_pod(pods[0])
            raise scheduler_client.Unreachable(f"{finding.observation}; {finding.remedy}")
        name = pods[0]["metadata"]["name"]
        return await port_forwards.get(
            api, namespace, name, observer_findings.RECORD_PORT, observer_findings.RECORD_PATH
        )


def load(folder: Path) -> Files:
    """Read the files of a job history recorded in observe mode from `folder`, by name. Raises `BadInput` or `OSError`."""
    if missing := [name for name in FILES if not (folder / name).is_file()]:
        remedy = "name a folder that --save has written, or a copy of the observer's volume"
        raise bad_input.BadInput(f"no record: {missing[0]} is missing", file=str(folder), remedy=remedy)
    return {name: (folder / name).read_bytes() for name in FILES}


def check_unused(folder: Path) -> None:
    """Raise a usage error if `folder` already contains a recorded job history, which may be the only copy."""
    if taken := [name for name in FILES if (folder / name).exists()]:
        raise click.UsageError(f"--save {folder}: {taken[0]} exists there; name a new folder")


def save(files: Files, folder: Path) -> None:
    """Write the files of a recorded job history to `folder`, creating it with mode 0700 if needed."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name in FILES:
        (folder / name).write_bytes(files[name])
    click.echo(f"kubectl-muster: saved the record in {folder}; it has the names of jobs, tenants and nodes", err=True)


def compare(files: Files, folder: Path | None, *, policy: str = "", resumable: int = 0) -> scheduler_client.Answer:
    """Replay a cluster's recorded job history in the simulator, and compare its actual scheduling with Muster's.

    Raises `BadInput` if the files are corrupt or the simulator's dependencies are missing.
    """
    try:
        # Imported dynamically, because the simulator depends on this package and is an optional extra.
        simulator = importlib.import_module("simulator.observed.reports")
    except ModuleNotFoundError as error:
        package = (error.name or "").partition(".")[0]
        if not package or package in programs.OWN:
            raise
        remedy = "in a clone of Muster's repository, run: pipx install --force '.[kubectl,sim]'"
        raise bad_input.BadInput(f"the replay needs the package {package}", remedy=remedy) from error
    answer: scheduler_client.Answer = simulator.report(
        files, str(folder or ""), _progress(), policy=policy, resumable=resumable
    )
    return answer


def _progress() -> Callable[[int, int], None]:
    next_s = time.monotonic() + QUIET_S

    def show(done: int, jobs: int) -> None:
        nonlocal next_s
        if time.monotonic() >= next_s:
            next_s = time.monotonic() + (QUIET_S if sys.stderr.isatty() else 5 * QUIET_S)
            click.echo(f"kubectl-muster: replayed {100 * done // jobs} % of the jobs", err=True)

    return show


def table(paper: tables.Paper, answer: scheduler_client.Answer) -> None:
    """Print the replay report: its summary, the recorded and simulated figures, and the assumptions."""
    for line in textwrap.wrap(answer["summary"], WIDTH):
        paper.line(line, "bold")
    paper.line()
    jobs = answer["jobs"]
    paper.line(f"Record: {answer['from']} to {answer['to']} ({answer['duration']})")
    paper.line(
        f"Nodes: {answer['nodes']}, GPUs: {answer['gpus']}, jobs: {jobs['recorded']}, compared: {jobs['compared']}"
    )
    if jobs["compared"]:
        _figures(paper, "UNDER MUSTER", answer)
    if resumed := answer.get("resumable"):
        _figures(paper, f"{resumed['percent']} % RESUMABLE", resumed)
    worse = [f"{each['job']} {each['message']}. Remedy: {each['remedy']}." for each in answer.get("differences", ())]
    if len(worse) > NAMED:
        worse[NAMED:] = [f"... and {len(worse) - NAMED} more; -o json lists all."]
    _bullets(paper, "Before you label their namespaces:", worse)
    _bullets(paper, "Assumptions:", answer["assumptions"])


def _figures(paper: tables.Paper, title: str, replayed: scheduler_client.Answer) -> None:
    paper.line()
    rows = ((row["title"], *row["shown"], row["change"]) for row in replayed["figures"].values())
    paper.table(("", "RECORDED", title, "CHANGE"), rows)


def _bullets(paper: tables.Paper, title: str, items: Sequence[str]) -> None:
    if items:
        paper.line()
        paper.line(title)
    for item in items:
        for line in textwrap.wrap(item, WIDTH, initial_indent="- ", subsequent_indent="  ", break_on_hyphens=False):
            paper.line(line)
