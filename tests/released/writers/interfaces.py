"""Writes what a release offers: commands, annotations, reason codes, routes, metrics, manifests and chart values."""

import importlib
import json
import pkgutil
import re
import shutil
import tempfile
from pathlib import Path
from typing import Any

import aiohttp
import click
import yaml

from dra_driver.metrics import server as driver_server
from muster_gateway.admission import webhooks
from muster_gateway.authorisation import evaluations
from muster_gateway.scaling import room_metrics
from muster_gateway.workers import operations
from scheduler.controller.writer import kubernetes_events
from scheduler.core.model import names
from scheduler.endpoints import server
from tests.released import schemas, stored
from tests.released.writers.files import put_json
from tests.support import live
from tests.testbed.machine import ports
from tools.manual import registries

PROGRAMS = {
    "muster-sim": "simulator.cli:group",
    "muster-dra-driver": "dra_driver.cli:main",
    "muster-scheduler": "scheduler.programs.service.cli:group",
    "muster-gateway": "muster_gateway.cli:group",
    "kubectl-muster": "scheduler.kubectl.cli:group",
}
KEY = re.compile(r"[\w.-]*muster\.dev(/[\w.-]+)?|/authorise[\w-]*")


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
    put_json(out / "commands.json", {name: options_of(pkgutil.resolve_name(path)) for name, path in PROGRAMS.items()})


def constants() -> set[str]:
    """Return the values of the product's string constants."""
    packages = map(importlib.import_module, ("scheduler", "dra_driver", "simulator", "muster_gateway"))
    found = (each.name for top in packages for each in pkgutil.walk_packages(top.__path__, f"{top.__name__}."))
    modules = (importlib.import_module(name) for name in found if not name.endswith("__main__"))
    return {value for module in modules for value in vars(module).values() if isinstance(value, str)}


def write_names(out: Path) -> None:
    """Write the keys of annotations and labels, and the reasons of Events."""
    values = {value for name, value in vars(names).items() if name.isupper() and isinstance(value, str)}
    values |= set(filter(KEY.fullmatch, constants()))
    reasons = sorted(row.value for row in kubernetes_events.Reason)
    put_json(out / "names.json", {"values": sorted(values), "reasons": reasons})


def listed(routes: Any) -> list[list[str]]:
    """Return the paths and methods of Starlette's routes."""
    return sorted([route.path, method] for route in routes for method in route.methods or ())


async def write_routes(out: Path) -> None:
    """Write the routes of all programs."""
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
    probes = driver_server.Server(("", 0), None, {}, {}, None)._app().router.routes()
    others = {
        "driver": sorted([route.resource.canonical, route.method] for route in probes),
        "evaluations": listed(evaluations.Evaluations(None).routes()),
        "operations": listed(operations.app(None, None).routes),
        "scaler": listed(room_metrics.RoomMetrics(None, None).app().routes),
        "webhooks": listed(webhooks.Webhooks(None).routes()),
    }
    routes = {"routes": listed(served[0].routes), "openapi": schema, "others": others}
    put_json(out / "routes.json", routes | {"scaler_metrics": sorted(room_metrics.GAUGES)})


async def collect_metrics(folder: Path) -> dict[str, Any]:
    """Return the metric families of all programs by name."""
    families = *await registries.scheduler(folder), *registries.driver(), *registries.gateway(folder)
    return {registries.shown(family): family for family in families}


async def write_metrics(out: Path) -> None:
    with tempfile.TemporaryDirectory() as folder:
        families = await collect_metrics(Path(folder))
    rows = {name: {"type": row.type, "labels": sorted(registries.labels(row) or ())} for name, row in families.items()}
    put_json(out / "metrics.json", rows)


def manifests() -> str:
    """Return what users apply who install without Helm."""
    files = [Path("deploy/gateway/approvals.yaml")]
    for folder, chosen in (("deploy/driver", ()), ("deploy/scheduler", ("webhook.yaml", "ownership.yaml"))):
        resources = yaml.safe_load(Path(folder, "kustomization.yaml").read_text())["resources"]
        files += [Path(folder, name) for name in (*resources, *chosen)]
    documents = (item for path in files for item in yaml.safe_load_all(path.read_text()) if item)
    unique = {(item["kind"], item["metadata"].get("namespace"), item["metadata"]["name"]): item for item in documents}
    ordered = sorted(unique.values(), key=lambda item: item["kind"] != "Namespace")
    return yaml.safe_dump_all(ordered, sort_keys=False, width=200)


def write_chart(out: Path) -> None:
    """Write the manifests, and the values that the chart takes."""
    (out / "manifests.yaml").write_text(manifests())
    schema = json.loads(Path("deploy/chart/values.schema.json").read_text())
    defaults = yaml.safe_load(Path("deploy/chart/values.yaml").read_text())
    put_json(out / "chart.json", {"values": schemas.outline(schema), "defaults": defaults})


def page(name: str) -> str:
    return Path(f"docs/reference/{name}.md").read_text()


def write_reasons(out: Path) -> None:
    """Write the reason codes that the manual lists."""
    scheduler_events, _, driver_events = page("events").partition("\n## Driver\n")
    heading = re.compile(r"^### (\w+)", re.M)
    codes = {
        "scheduler": heading.findall(page("reasons") + scheduler_events),
        "dra_driver": heading.findall(driver_events),
        # The manual does not list the gateway's codes, but clients get them in every 401.
        "muster_gateway": stored.load("reasons.json", stored.RELEASES[-1])["muster_gateway"],
    }
    put_json(out / "reasons.json", {package: sorted(set(some)) for package, some in codes.items()})


def write_config_maps(out: Path) -> None:
    """Write the names of all ConfigMaps, including those that the chart fills from its values."""
    text = "".join(path.read_text() for path in Path("deploy/chart/templates").rglob("*.yaml"))
    put_json(
        out / "config_maps.json", {"names": sorted(re.findall(r"kind: ConfigMap\nmetadata:\n  name: (\S+)", text))}
    )


def write_python(out: Path) -> None:
    """Copy the page whose examples must keep running."""
    shutil.copy("docs/reference/python.md", out / "python.txt")
