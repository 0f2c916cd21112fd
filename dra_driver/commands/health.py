"""The command ``health``, which lists the faults of each GPU, clears them, and releases a GPU for a reset."""

import dataclasses
import json
import time
from pathlib import Path
from typing import Any

import click

from dra_driver import backends, config
from dra_driver.claims import checkpoints
from dra_driver.devices import known_devices
from dra_driver.health import clearing, kept, releases, report, taints
from dra_driver.kubelet import sockets
from scheduler.common.apiserver import timestamps
from scheduler.core.model import devices, nodes

LOOK_S = 0.1
"""Between two looks whether the driver took a request."""


def show(config: config.Config, as_json: bool) -> None:
    """Print the GPUs and their faults, as the running driver wrote them last."""
    machine, requests = _machine(config), clearing.RequestFolder(config.folder / clearing.FOLDER)
    times = taints.Times(config.folder / taints.FILE)
    rows = []
    for gpu in report.report(machine, _faults(config), times):
        request = _answered(requests, gpu.uuid)
        cleared = None if request is None else {"asked": _time(request.asked_ns), "taken": request.taken}
        rows.append({**dataclasses.asdict(gpu), "cleared": cleared})
    if as_json:
        click.echo(json.dumps({"driver_serves": _serves(config.folder), "gpus": rows}, indent=1))
        return
    if not _serves(config.folder):
        click.echo("the driver is not running on this node; this is its last known state", err=True)
    for row in rows:
        click.echo("\n".join(_lines(row)))


def _lines(gpu: dict[str, Any]) -> list[str]:
    lines = [f"{gpu['name']}  {gpu['uuid']}  {gpu['state']}"]
    for fault in gpu["faults"]:
        start, size = fault["memory_slices"] or (0, 0)
        where = f" on memory slices {start} to {start + size - 1}" if size else ""
        what = f"{fault['kind']} {fault['value']}".strip()
        lines.append(f"  {fault['severity']}: {what}{where}, since {fault['since']}: {fault['message']}")
        lines.append(f"    cleared by: {fault['ends']}")
    if gpu["cleared"]:
        state = "carried out" if gpu["cleared"]["taken"] else "not carried out yet"
        lines.append(f"  faults cleared by an operator at {gpu['cleared']['asked']}, {state}")
    return lines


def clear(config: config.Config, named: str, wait_s: float) -> None:
    """Ask the driver to end the faults of a GPU that only events show, and wait until it has."""
    gpu, requests = _gpu(_machine(config), named), clearing.RequestFolder(config.folder / clearing.FOLDER)
    name = f"{gpu.name} ({gpu.uuid})"
    try:
        asked = requests.ask(gpu.uuid)
    except OSError as error:
        raise click.ClickException(
            f"{name}: {error}; run the command where the driver's folder can be written"
        ) from error
    if not _serves(config.folder):
        click.echo(f"{name}: the driver is not running on this node; it clears the faults when it starts")
        return
    taken = _taken(requests, asked, wait_s)
    if taken is None:
        raise click.ClickException(
            f"{name}: the driver did not take {requests.file(gpu.uuid)} within {wait_s:g} s; look at its log, or remove the"
            " file to take the request back: it is carried out whenever the driver can"
        )
    click.echo(
        "\n".join(
            [f"{name}: ended {sentence}" for sentence in taken.ended] or [f"{name}: there was no fault to be cleared"]
        )
    )
    for sentence in taken.stay:
        click.echo(f"{name}: not cleared, because the driver still detects it: {sentence}")


def release(config: config.Config, named: str, minutes: float) -> None:
    """Ask the driver to release a GPU for a time, so that it can be reset or change its MIG mode."""
    gpu = _gpu(_machine(config), named)
    name, until_s = f"{gpu.name} ({gpu.uuid})", time.time() + 60 * minutes
    try:
        releases.Releases(config.folder / releases.FOLDER).add(releases.Release(gpu.uuid, until_s))
    except OSError as error:
        raise click.ClickException(
            f"{name}: {error}; run the command where the driver's folder can be written"
        ) from error
    if not minutes:
        click.echo(f"{name}: the driver takes it back at its next poll")
        return
    click.echo(f"{name}: the driver closes it for {minutes:g} minutes at its next poll, if no process is using it")
    click.echo("No GPU of the node is polled meanwhile. When you are done, repeat the command with --minutes 0.")


def _taken(requests: clearing.RequestFolder, asked: clearing.Request, wait_s: float) -> clearing.Request | None:
    """Return a request as the driver answered it, or one that came later; None where it did not in time."""
    until = time.monotonic() + wait_s
    while True:
        now = _answered(requests, asked.gpu_uuid)
        if now is not None and now.taken and now.asked_ns >= asked.asked_ns:
            return now
        if time.monotonic() > until:
            return None
        time.sleep(LOOK_S)


def _answered(requests: clearing.RequestFolder, gpu_uuid: str) -> clearing.Request | None:
    try:
        return requests.read(gpu_uuid)
    except (OSError, ValueError) as error:
        raise click.ClickException(f"{error}; remove the file") from error


def _machine(config: config.Config) -> nodes.NodeTopology:
    """Return the node as the driver published it last."""
    folder = backends.of(config).names_folder
    path = folder / known_devices.FILE
    try:
        machine = known_devices.published(folder)
    except FileNotFoundError:
        machine = None
    except (OSError, ValueError) as error:
        raise click.ClickException(
            f"{error}; start the driver: it sets a damaged file aside and rewrites it"
        ) from error
    if machine is None:
        text = f"{path} names no devices: no driver ever found any here, or its folder is elsewhere; give it with --plugins"
        raise click.ClickException(text)
    return machine


def _faults(config: config.Config) -> dict[str, Any]:
    """Return the health of the GPUs in this boot."""
    path = config.folder / kept.FILE
    try:
        saved = kept.decoded(path.read_bytes())
        boot = checkpoints.boot_id(config.root)
    except FileNotFoundError as error:
        if Path(str(error.filename)) == path:
            return {}
        raise click.ClickException(f"{error}; mount the host's root and name it with --root") from error
    except (OSError, ValueError) as error:
        raise click.ClickException(f"{path}: {error}; start the driver: it sets a damaged file aside") from error
    return saved.known(told_by_readings=True) if saved.boot_id == boot else {}


def _gpu(machine: nodes.NodeTopology, named: str) -> devices.Gpu:
    gpu_named = next((gpu for gpu in machine.gpus if named in (gpu.name, gpu.uuid)), None)
    if gpu_named is None:
        known_here = ", ".join(f"{gpu.name} ({gpu.uuid})" for gpu in machine.gpus) or "none"
        raise click.ClickException(f"{named}: no GPU of this node has this name or UUID; its GPUs are {known_here}")
    return gpu_named


def _serves(folder: Path) -> bool:
    return any(sockets.listens(path) for path in folder.glob("dra*.sock"))


def _time(at_ns: int) -> str:
    return timestamps.timestamp(at_ns // 10**9)
