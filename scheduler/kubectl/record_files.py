"""Fetches the record of jobs from the observer, saves it, and loads a saved one."""

import io
import os
import zipfile
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import click

from scheduler.common import bad_input, scheduler_client
from scheduler.common.apiserver import errors, port_forwards
from scheduler.programs.installation import observer_findings

TRACE = "trace.csv"
FILES = (TRACE, "fleet.json", "state.json")
SETUP_FILES = ("tenants.json", "policies.json")
"""The files of every record, and those that it may have. They are repeated here because `records` needs the extra `sim`."""

type Files = Mapping[str, bytes]


async def fetch(where: scheduler_client.Location, namespace: str, observer: str = "") -> Files:
    """Download the record, and return its files by name. `observer` is its URL, if known. Raises `Unreachable`."""
    data = await download(where, namespace, observer, observer_findings.RECORD_PATH)
    try:
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            return {name: archive.read(name) for name in (*FILES, *{*SETUP_FILES} & {*archive.namelist()})}
    except (zipfile.BadZipFile, KeyError) as error:
        flag = "--observer" if observer else "--server"
        raise scheduler_client.Unreachable(
            f"the response is not a record; check that {flag} is the observer"
        ) from error


async def download(where: scheduler_client.Location, namespace: str, observer: str, path: str) -> bytes:
    """Return the observer's response to a GET of `path`. Raises `Unreachable`."""
    try:
        return await _get(where, namespace, observer, path)
    except errors.FAILED as error:
        remedy = "kubectl muster doctor says whether the observer runs"
        if isinstance(error, errors.ApiError) and error.status == 403:
            remedy = (
                f"ask for the RBAC permissions list on pods, and get and create on pods/portforward, in {namespace}"
            )
        cause = str(error) or type(error).__name__
        raise scheduler_client.Unreachable(f"the record can't be fetched: {cause}; {remedy}") from error


async def _get(where: scheduler_client.Location, namespace: str, observer: str, path: str) -> bytes:
    if observer or where.server:
        try:
            async with scheduler_client.scheduler(replace(where, server=observer or where.server)) as direct:
                return await direct.api.request("GET", path)
        except errors.NotFound:  # --server may be the observer, but usually is the scheduler.
            if observer:
                raise
    return await _forwarded(where, namespace, path)


async def _forwarded(where: scheduler_client.Location, namespace: str, path: str) -> bytes:
    async with scheduler_client.api_server(where) as api:
        pods = await observer_findings.pods(api, namespace)
        if not pods:
            remedy = (
                "set the chart value record.enabled, name Muster's namespace by --service, or a saved record by --from"
            )
            raise scheduler_client.Unreachable(f"namespace {namespace} has no observer; {remedy}")
        if observer_findings.phase(pods[0]) != "Running":
            finding = observer_findings.of_pod(pods[0])
            raise scheduler_client.Unreachable(f"{finding.observation}; {finding.remedy}")
        name = pods[0]["metadata"]["name"]
        return await port_forwards.request(api, namespace, name, observer_findings.RECORD_PORT, path)


def load(folder: Path) -> Files:
    """Read the files of a saved record, by name. Raises `BadInput` or `OSError`."""
    if missing := [name for name in FILES if not (folder / name).is_file()]:
        remedy = "name a folder that --save has written, or a copy of the observer's volume"
        raise bad_input.BadInput(f"no record: {missing[0]} is missing", file=str(folder), remedy=remedy)
    return {name: (folder / name).read_bytes() for name in (*FILES, *SETUP_FILES) if (folder / name).is_file()}


def check_unused(folder: Path) -> None:
    """Raise a usage error if `folder` already contains a recorded job history, which may be the only copy."""
    if taken := [name for name in (*FILES, *SETUP_FILES) if os.path.lexists(folder / name)]:
        raise click.UsageError(f"--save {folder}: {taken[0]} exists there; name a new folder")


def save(files: Files, folder: Path) -> None:
    """Write the files of a recorded job history to `folder`, creating it with mode 0700 if needed."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name, content in files.items():
        (folder / name).write_bytes(content)
    click.echo(f"kubectl-muster: saved the record in {folder}; it has the names of jobs, tenants and nodes", err=True)
