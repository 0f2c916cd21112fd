"""Writes the files of this folder with the code of commit f5088670.

In a checkout of that commit, after ``make setup``: ``.venv/bin/python /path/to/write.py FOLDER [PART ...]``.
"""

import asyncio
import enum
import inspect
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import aiohttp
import click
import yaml

sys.path.insert(0, str(Path(__file__).parents[1]))  # public_names.py and schemas.py
sys.path.insert(0, str(Path.cwd()))  # the release, with its tests

import public_names
import scheduler.cli
import schemas
from scheduler.kube.writer import kubernetes_events
from tests.kube import live
from tests.kube.metrics import test_docs

import dra_driver.cli
import muster_gateway.cli
import scheduler.kubectl.cli
import simulator.cli
from dra_driver.metrics import server as driver_server
from muster_gateway.admission import webhooks
from muster_gateway.authorisation import evaluations
from muster_gateway.scaling import room_metrics
from muster_gateway.workers import operations
from scheduler.model import names
from scheduler.web import server
from tests.testbed.machine import ports

assert Path(scheduler.__file__).is_relative_to(Path.cwd()), "run this in the checkout of the release"

KEY = re.compile(r"[\w.-]*muster\.dev(/[\w.-]+)?|/authorise[\w-]*")
"""Annotations, labels, taints, drivers, classes, API groups; and the paths at which Envoy asks."""


def write_python(out: Path) -> None:
    """Write the public names of Python."""
    command = [sys.executable, "-c", f"import runpy; runpy.run_path({public_names.__file__!r}, run_name='__main__')"]
    (out / "public_names.json").write_bytes(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)


def options_of(command: click.Command) -> dict[str, Any]:
    """Return the arguments and options of a command, and its subcommands."""
    rows = {
        "/".join(sorted((*row.opts, *row.secondary_opts))): {
            "argument": isinstance(row, click.Argument),
            "choices": sorted(row.type.choices) if isinstance(row.type, click.Choice) else [],
            "flag": bool(getattr(row, "is_flag", False)),
            "required": row.required,
            "variable": row.envvar or "",
        }
        for row in command.params
    }
    below = {}
    if isinstance(command, click.Group):
        context = click.Context(command)
        below = {name: options_of(command.get_command(context, name)) for name in command.list_commands(context)}
    return {"options": rows, "commands": below}


def write_commands(out: Path) -> None:
    """Write the commands of the five programs, with their options."""
    programs = {
        "muster-sim": simulator.cli.group,
        "muster-dra-driver": dra_driver.cli.main,
        "muster-scheduler": scheduler.cli.group,
        "muster-gateway": muster_gateway.cli.group,
        "kubectl-muster": scheduler.kubectl.cli.group,
    }
    put_json(out / "commands.json", {name: options_of(program) for name, program in programs.items()})


def write_names(out: Path) -> None:
    """Write the keys of annotations and labels, wherever a module has them, and the reasons of Events."""
    keys = {}
    for module in public_names.modules():
        for name in public_names.written(module)[""]:
            value = getattr(sys.modules[module], name, None)
            if type(value) is str and KEY.fullmatch(value) and not name.startswith("_"):
                keys[f"{module}.{name}"] = value
    constants = {name: value for name, value in vars(names).items() if name.isupper() and isinstance(value, str)}
    reasons = sorted(row.value for row in kubernetes_events.Reason)
    put_json(out / "names.json", {"constants": constants, "keys": keys, "reasons": reasons})


def write_reasons(out: Path) -> None:
    """Write the reason codes that are plain strings in the code, as the manual lists them."""
    events = Path("docs/driver-events.md").read_text().partition("\n## ")[0]
    cells = " ".join(re.findall(r"^\| ([^|]+) \|", events, re.M))
    refusals = Path("docs/gateway-identity.md").read_text().partition("## Reasons for a 401")[2]
    codes = {"dra_driver": re.findall(r"`(\w+)`", cells), "muster_gateway": re.findall(r"`([a-z-]+)`", refusals)}
    put_json(out / "reasons.json", codes)


def listed(routes: Any) -> list[list[str]]:
    """Return the paths and methods of Starlette's routes."""
    return sorted([route.path, method] for route in routes for method in route.methods or ())


async def write_routes(out: Path) -> None:
    """Write the routes and the metrics of all programs."""
    with tempfile.TemporaryDirectory() as folder:
        async with live.cluster(Path(folder), "hgx-h100=1") as home:
            port, served = ports.one(), []
            listening = server.listening
            server.listening = lambda app, *more: served.append(app.app()) or listening(app, *more)
            await home.start(port=port)
            await home.create(live.pod("w-0", "g", 1))
            await home.bound("w-0")
            async with aiohttp.ClientSession() as web, web.get(f"http://127.0.0.1:{port}/openapi.json") as answer:
                schema = await answer.json()
            families = [
                *home.scheduler.meters.registry.collect(),
                *test_docs.driver(),
                *test_docs.gateway(Path(folder)),
            ]
    metrics = {
        test_docs.shown(row): {"type": row.type, "labels": sorted(test_docs.labels(row) or ())} for row in families
    }
    for row in test_docs.rows():  # the release tests this table against series that have samples
        metrics.setdefault(row.name, {"type": row.kind, "labels": []})
        metrics[row.name]["labels"] = sorted({*metrics[row.name]["labels"], *(row.labels or ())})
    put_json(out / "metrics.json", metrics)
    probes = driver_server.Server("", 0, None, {}, {})._app().router.routes()
    others = {
        "driver": sorted([route.resource.canonical, route.method] for route in probes),
        "evaluations": listed(evaluations.Evaluations(None).routes()),
        "operations": listed(operations.app(None, None).routes),
        "scaler": listed(room_metrics.RoomMetrics(None).app().routes),
        "webhooks": listed(webhooks.Webhooks(None).routes()),
    }
    routes = {"routes": listed(served[0].routes), "openapi": schema, "others": others}
    put_json(out / "routes.json", routes | {"scaler_metrics": sorted(room_metrics.GAUGES)})


def write_chart(out: Path) -> None:
    """Write what users applied, and the values that the chart took."""
    files = [Path("deploy/gateway/approvals.yaml")]
    for folder, chosen in (("deploy/driver", ()), ("deploy/scheduler", ("webhook.yaml", "ownership.yaml"))):
        resources = yaml.safe_load(Path(folder, "kustomization.yaml").read_text())["resources"]
        files += [Path(folder, name) for name in (*resources, *chosen)]
    documents = (item for path in files for item in yaml.safe_load_all(path.read_text()) if item)
    unique = {(item["kind"], item["metadata"].get("namespace"), item["metadata"]["name"]): item for item in documents}
    ordered = sorted(unique.values(), key=lambda item: item["kind"] != "Namespace")
    (out / "manifests.yaml").write_text(yaml.safe_dump_all(ordered, sort_keys=False, width=200))
    schema = json.loads(Path("deploy/chart/values.schema.json").read_text())
    defaults = yaml.safe_load(Path("deploy/chart/values.yaml").read_text())
    put_json(out / "chart.json", {"values": schemas.outline(schema), "defaults": defaults})


def put_json(path: Path, value: dict[str, Any]) -> None:
    """Write JSON with one line for each entry of the first two levels."""
    path.parent.mkdir(parents=True, exist_ok=True)
    rows = ",\n".join(f"{json.dumps(name)}: {_lines(value[name])}" for name in sorted(value))
    path.write_text(f"{{\n{rows}\n}}\n")


def _lines(value: Any) -> str:
    if isinstance(value, dict) and value:
        return "{\n " + ",\n ".join(f"{json.dumps(k)}: {_flat(value[k])}" for k in sorted(value)) + "\n}"
    if isinstance(value, list) and value:
        return "[\n " + ",\n ".join(map(_flat, value)) + "\n]"
    return _flat(value)


def _flat(value: Any) -> str:
    return json.dumps(value, sort_keys=True, default=lambda odd: odd.value if isinstance(odd, enum.Enum) else str(odd))


if __name__ == "__main__":
    parts = {name.removeprefix("write_"): part for name, part in dict(globals()).items() if name.startswith("write_")}
    for chosen in sys.argv[2:] or parts:
        if inspect.iscoroutine(started := parts[chosen](Path(sys.argv[1]))):
            asyncio.run(started)
