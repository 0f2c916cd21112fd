"""The fields of the custom resources, from the descriptions in their schemas."""

import re
from collections.abc import Iterator
from typing import Any

import yaml

from scheduler.controller.documents import definitions, registry
from tools.manual import markdown, sources

SOURCE = "the descriptions in the chart's CRDs and in the models of the documents"
INTRODUCTION = """
These are Muster's custom resources, all in the API group `muster.dev` with the version `v1alpha1`. `kubectl explain`
shows the same descriptions, for example `kubectl explain tenant.spec.quotas`. In a path, `[]` stands for each item of a
list. *Required* means that the field must be set if its parent is.
"""
STANDARD = ("apiVersion", "kind", "metadata")


def _template(name: str) -> dict[str, Any]:
    text = (sources.ROOT / "deploy/chart/templates" / name).read_text(encoding="utf-8")
    first: dict[str, Any] = next(yaml.safe_load_all(re.sub(r"(?m)^.*\{\{.*$", "", text)))
    return first


def _type(schema: dict[str, Any]) -> str:
    if "items" in schema:
        return f"list of {_type(schema['items'])}s"
    if "additionalProperties" in schema:
        return f"map of {_type(schema['additionalProperties'])}s"
    if schema.get("x-kubernetes-int-or-string"):
        return "integer or string"
    return "time" if schema.get("format") == "date-time" else str(schema.get("type", "any"))


def rows(kind: str, schema: dict[str, Any], parent: str = "") -> Iterator[tuple[str, str, str]]:
    """Yield path, type and description of all fields below an object."""
    for name, field in schema.get("properties", {}).items():
        path = parent + name
        if path in STANDARD:
            continue
        text = markdown.inline(sources.required(field.get("description"), f"{kind}: {path}", "a description"))
        choices = f" One of {markdown.code(*field['enum'])}." if "enum" in field else ""
        is_weights = name == "weights" and "properties" in field
        link = " See [Scoring weights](weights.md)." * is_weights
        yield (
            markdown.code(path),
            _type(field) + ", required" * (name in schema.get("required", ())),
            text + choices + link,
        )
        if not is_weights:
            yield from rows(kind, field.get("items", field), path + "[]" * ("items" in field) + ".")


def blocks() -> Iterator[str]:
    yield markdown.paragraph(INTRODUCTION)
    documents = (definitions.definition(kind.name, resource) for kind, resource in registry.RESOURCES.items())
    others = map(_template, ("scheduler/device-fence.yaml", "gateway/approvals.yaml"))
    for crd in (_template("scheduler/crd.yaml"), *documents, *others):
        names, [version] = crd["spec"]["names"], crd["spec"]["versions"]
        kind, schema = names["kind"], version["schema"]["openAPIV3Schema"]
        yield f"## {kind}"
        yield markdown.paragraph(markdown.inline(sources.required(schema.get("description"), kind, "a description")))
        resource = markdown.code(crd["metadata"]["name"], *names.get("shortNames", ()))
        yield markdown.facts((("Names for kubectl", resource), ("Scope", crd["spec"]["scope"])))
        yield markdown.table(("Field", "Type", "Description"), rows(kind, schema))
