"""The CustomResourceDefinition of a kind, derived from the models that read it."""

from typing import Any

import pydantic

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.documents import interfaces
from scheduler.core.model import names

UNKNOWN_FIELDS = "x-kubernetes-preserve-unknown-fields"
"""Set on every object of a spec. The API server would drop a misspelt field silently; the reader names it."""

COPIED = ("type", "enum", "required", "pattern", "minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems")
"""JSON Schema keywords copied into the CRD. Defaults are omitted, so that stored specs stay as written."""

ACCEPTED = "Accepted"
"""The condition type that reports whether the current spec is in effect."""

_TEXT = {"type": "string"}
_GENERATION = {"type": "integer", "format": "int64"}
_STATUS = {
    "observedGeneration": _GENERATION | {"description": "The generation that the conditions refer to."},
    "acceptedGeneration": _GENERATION | {"description": "The generation that is in effect."},
    "accepted": {
        "type": "object",
        "description": "The spec that is in effect. It stays in effect if a later spec is refused.",
        UNKNOWN_FIELDS: True,
    },
    "conditions": {
        "type": "array",
        "description": f"{ACCEPTED} says whether the current spec is in effect, and if not, why.",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": {
            "type": "object",
            "required": ["type", "status"],
            "properties": {
                "type": _TEXT | {"description": "The name of the condition."},
                "status": _TEXT | {"description": "Whether the condition holds: True or False."},
                "reason": _TEXT | {"description": "A code that says why. See docs/reference/reasons.md."},
                "message": _TEXT | {"description": "The reason in words."},
                "observedGeneration": _GENERATION | {"description": "The generation that the condition refers to."},
                "lastTransitionTime": _TEXT | {"format": "date-time", "description": "When the status last changed."},
            },
        },
    },
}


def definition(kind: str, resource: interfaces.Resource) -> JsonDict:
    """Build the CustomResourceDefinition of a muster.dev kind from the pydantic models of its spec and status."""
    own = schema(resource.status)["properties"] if resource.status else {}
    status = {"type": "object", "description": "Written by Muster's scheduler.", "properties": own | _STATUS}
    root = {"type": "object", "description": resource.description}
    columns = (
        interfaces.Column(ACCEPTED, "string", f'.status.conditions[?(@.type=="{ACCEPTED}")].status'),
        *resource.columns,
        interfaces.Column("Age", "date", ".metadata.creationTimestamp"),
    )
    version = {
        "name": names.VERSION,
        "served": True,
        "storage": True,
        "subresources": {"status": {}},
        "additionalPrinterColumns": [{"name": c.name, "type": c.type, "jsonPath": c.json_path} for c in columns],
        "schema": {"openAPIV3Schema": root | {"properties": {"spec": schema(resource.spec), "status": status}}},
    }
    called = {"plural": resource.plural, "singular": kind.lower(), "kind": kind, "listKind": f"{kind}List"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": resource.name, "labels": {"app.kubernetes.io/part-of": "muster"}},
        "spec": {
            "group": names.GROUP,
            "scope": "Cluster",
            "names": called | {"categories": ["muster"]},
            "versions": [version],
        },
    }


def schema(model: type[pydantic.BaseModel]) -> JsonDict:
    """Convert a pydantic model to a CRD structural schema, which accepts at least everything that the model does."""
    whole = model.model_json_schema(by_alias=True)
    return _structural(whole, whole.get("$defs", {}))


def _structural(node: JsonDict, shared: JsonDict) -> JsonDict:
    if "$ref" in node:
        own = {key: value for key, value in node.items() if key != "$ref"}
        return _structural(shared[node["$ref"].rpartition("/")[2]] | own, shared)
    made: dict[str, Any] = {}
    if "description" in node:  # for a class, the first paragraph of its docstring
        made["description"] = " ".join(node["description"].partition("\n\n")[0].split())
    if "anyOf" in node:
        return _union([each for each in node["anyOf"] if each.get("type") != "null"], shared) | made
    made |= {key: node[key] for key in COPIED if key in node}
    if "const" in node:
        made["enum"] = [node["const"]]
    if node.get("type") == "array":
        made["items"] = _structural(node.get("items", {}), shared)
    elif "properties" in node:
        made["properties"] = {name: _structural(each, shared) for name, each in node["properties"].items()}
        made[UNKNOWN_FIELDS] = True
    elif isinstance(node.get("additionalProperties"), dict):
        made["additionalProperties"] = _structural(node["additionalProperties"], shared)
    elif node.get("type", "object") == "object":
        made[UNKNOWN_FIELDS] = True
    return made


def _union(choices: list[JsonDict], shared: JsonDict) -> JsonDict:
    if len(choices) == 1:
        return _structural(choices[0], shared)
    if {each.get("type") for each in choices} == {"integer", "string"}:
        return {"x-kubernetes-int-or-string": True}
    return {UNKNOWN_FIELDS: True}
