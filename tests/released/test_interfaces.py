"""The commands, routes, metrics, annotations, reasons, custom resources and chart values of the last release still work."""

import ast
import json
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import aiohttp
import click
import jsonschema
import yaml

from dra_driver.metrics import server
from muster_gateway.admission import webhooks
from muster_gateway.authorisation import evaluations
from muster_gateway.scaling import room_metrics
from muster_gateway.workers import operations
from scheduler.controller.writer import kubernetes_events
from tests.released import schemas, stored
from tests.released.writers import interfaces
from tests.support import live
from tests.testbed.machine import ports
from tools.manual import registries

DEPLOY = Path(__file__).parents[2] / "deploy"


def lost(command: click.Command, was: dict[str, Any], path: str) -> Iterator[str]:
    """Yield what a command took and does not take any more."""
    flags = {flag: row for row in command.params for flag in (*row.opts, *row.secondary_opts)}
    for spelled, option in was["options"].items():
        for flag in spelled.split("/"):
            row = flags.get(flag)
            if row is None:
                yield f"{path} {flag} is gone"
                continue
            choices = row.type.choices if isinstance(row.type, click.Choice) else option["choices"]
            if not set(option["choices"]) <= set(choices):
                yield f"{path} {flag} takes {choices} only"
            if bool(getattr(row, "is_flag", False)) != option["flag"]:
                yield f"{path} {flag}: whether it has a value has changed"
            if row.required and not option["required"]:
                yield f"{path} {flag} has to be given"
            variables = [row.envvar] if isinstance(row.envvar, str) else row.envvar or ()
            if option["variable"] and option["variable"] not in variables:
                yield f"{path} {flag} is not read from {option['variable']}"
    arguments = sum(isinstance(row, click.Argument) and row.required for row in command.params)
    if arguments > sum(option["argument"] and option["required"] for option in was["options"].values()):
        yield f"{path} has a new argument"
    for name, below in was["commands"].items():
        inner = command.get_command(click.Context(command), name) if isinstance(command, click.Group) else None
        if inner is None:
            yield f"{path} {name} is gone"
        else:
            yield from lost(inner, below, f"{path} {name}")


def test_every_command_takes_the_options_that_it_took() -> None:
    programs = stored.load("commands.json", stored.LATEST)
    problems = [
        problem
        for name, was in programs.items()
        for problem in lost(resolve_name(interfaces.PROGRAMS[name]), was, name)
    ]
    assert not problems, "\n".join(problems)


def test_annotations_labels_and_event_reasons_are_called_as_they_were() -> None:
    was, constants = stored.load("names.json", stored.LATEST), interfaces.constants()
    manifests = "".join(path.read_text() for path in (DEPLOY / "driver").glob("*.yaml"))  # They name the DeviceClasses.
    assert [value for value in was["values"] if value not in constants and value not in manifests] == []
    reasons = [list(reason.value) for reason in kubernetes_events.Reason]
    assert [reason for reason in was["reasons"] if reason not in reasons] == []


def literals(package: str, wanted: list[str]) -> set[object]:
    """Return the literals of those modules of a package that mention a wanted word. Parsing all would take seconds."""
    missing, found = set(wanted), set()
    for path in (DEPLOY.parent / package).rglob("*.py"):
        text = path.read_text(encoding="utf-8")
        if any(f'"{word}"' in text for word in missing):
            found |= {node.value for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Constant)}
            missing -= found
    return found


def test_the_programs_have_their_reason_codes() -> None:
    for package, codes in stored.load("reasons.json", stored.LATEST).items():
        assert codes and set(codes) - literals(package, codes) == set()


async def test_the_routes_of_the_scheduler_answer(tmp_path: Path) -> None:
    was = stored.load("routes.json", stored.LATEST)
    port = ports.one()
    async with live.cluster(tmp_path, "hgx-h100=1") as home, aiohttp.ClientSession(f"http://127.0.0.1:{port}") as web:
        await home.start(port=port)
        await home.create(live.pod("w-0", "g", 1))
        await home.bound("w-0")
        for path, method in was["routes"]:
            asked = path.format_map(defaultdict(lambda: "g", namespace="default", kind="gang"))
            async with web.request(method, asked, data=b"{}" if method == "POST" else None) as answer:
                text = await answer.text()
                assert answer.status != 405 and (answer.status, text) != (404, "Not Found"), f"{method} {path}"
        async with web.get("/openapi.json") as answer:
            schema = await answer.json()
    assert list(stored.differences(outline(schema), outline(was["openapi"]))) == []


def test_the_driver_and_the_gateway_have_their_routes() -> None:
    was = stored.load("routes.json", stored.LATEST)
    probes = server.Server(("", 0), None, {}, {}, None)._app().router.routes()
    gateway = {
        "evaluations": evaluations.Evaluations(None).routes(),
        "operations": operations.app(None, None).routes,
        "scaler": room_metrics.RoomMetrics(None, None).app().routes,
        "webhooks": webhooks.Webhooks(None).routes(),
    }
    now = {name: [[row.path, method] for row in routes for method in row.methods] for name, routes in gateway.items()}
    now["driver"] = [[route.resource.canonical, route.method] for route in probes]
    assert [(name, row) for name, routes in was["others"].items() for row in routes if row not in now[name]] == []
    assert set(was["scaler_metrics"]) <= room_metrics.GAUGES.keys()


async def test_metrics_have_their_types_and_labels(tmp_path: Path) -> None:
    families = await interfaces.collect_metrics(tmp_path)
    for name, metric in stored.load("metrics.json", stored.LATEST).items():
        assert name in families and families[name].type == metric["type"], name
        labels = registries.labels(families[name])
        assert labels is None or set(metric["labels"]) <= labels, name


def custom_resources(*files: Path) -> dict[str, schemas.Outline]:
    """Return the fields of each version that the CRDs in some files serve."""
    documents = (item for path in files for item in yaml.load_all(path.read_text(), yaml.CSafeLoader) if item)
    return {
        f"{item['metadata']['name']}/{version['name']}": schemas.outline(version["schema"]["openAPIV3Schema"])
        for item in documents
        if item["kind"] == "CustomResourceDefinition"
        for version in item["spec"]["versions"]
        if version["served"]
    }


def test_custom_resources_take_the_fields_that_they_took() -> None:
    now = custom_resources(
        DEPLOY / "scheduler/crd.yaml", DEPLOY / "scheduler/document-crds.yaml", DEPLOY / "gateway/approvals.yaml"
    )
    were = custom_resources(stored.LATEST / "manifests.yaml")
    assert "gangplacements.muster.dev/v1alpha1" in were
    assert [name + problem for name, was in were.items() for problem in schemas.narrowed(now[name], was)] == []


def test_the_chart_takes_the_values_that_it_took() -> None:
    was, schema = (
        stored.load("chart.json", stored.LATEST),
        json.loads((DEPLOY / "chart/values.schema.json").read_text()),
    )
    assert list(schemas.narrowed(schemas.outline(schema), was["values"])) == []
    jsonschema.validate(was["defaults"], schema)


def test_the_chart_keeps_its_config_maps() -> None:
    """An upgrade would delete one that the chart no longer has, with its data."""
    text = "".join(path.read_text() for path in (DEPLOY / "chart/templates").rglob("*.yaml"))
    now = re.findall(r"kind: ConfigMap\nmetadata:\n  name: (\S+)", text)
    assert set(stored.load("config_maps.json", stored.LATEST)["names"]) - set(now) == set()


def outline(document: dict[str, Any]) -> dict[str, Any]:
    """Return the paths of an OpenAPI document with their parameters, and the types with their fields."""

    def parameters(call: dict[str, Any]) -> dict[str, Any]:
        """A release may add optional ones."""
        every = {row["name"]: row.get("required", False) for row in call.get("parameters", ())}
        return {"every": every, "required": sorted(filter(every.get, every))}

    return {
        "paths": {
            path: {method: parameters(call) for method, call in calls.items()}
            for path, calls in document["paths"].items()
        },
        "types": {
            name: {field: part.get("type", "") for field, part in schema.get("properties", {}).items()}
            for name, schema in document["components"]["schemas"].items()
        },
    }
