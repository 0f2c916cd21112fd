"""Generate the explain API's OpenAPI 3.1 document from its endpoint declarations and response types."""

import inspect
from collections.abc import Sequence

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.endpoints import explain_routes

PATH = "/openapi.json"
REF = "#/components/schemas/{name}"


ERRORS = {
    "400": "The request is not valid; `detail` names the field and the remedy.",
    "403": "The caller may not read gangs of this namespace.",
    "404": "There is no such object.",
    "503": "Not synced with the API server yet, or busy; try again.",
}


def document(questions: Sequence[explain_routes.Question], problem: type[msgspec.Struct], version: str) -> JsonDict:
    """Build the OpenAPI document for the endpoints. `problem` is the type of all error bodies."""
    types: list[type[msgspec.Struct]] = [*(question.answer for question in questions), problem]
    _, schemas = msgspec.json.schema_components(types, ref_template=REF)
    paths: JsonDict = {}
    for question in questions:
        paths.setdefault(question.path, {})[question.method.lower()] = _operation(question, problem)
    about = "Read-only queries about gangs, pods and devices, and about where a manifest would be placed."
    return {
        "openapi": "3.1.0",
        "info": {"title": "Muster explain", "version": version, "description": about},
        "paths": paths,
        "components": {"schemas": schemas},
    }


def route(questions: Sequence[explain_routes.Question], problem: type[msgspec.Struct], version: str) -> Route:
    """Return a route that serves the OpenAPI document, which is encoded once."""
    body = msgspec.json.encode(document(questions, problem, version))

    async def served(request: Request) -> Response:
        return Response(body, media_type="application/json")

    return Route(PATH, served)


def _operation(question: explain_routes.Question, problem: type[msgspec.Struct]) -> JsonDict:
    document: JsonDict = {
        "operationId": question.name,
        "summary": question.text,
        "parameters": [_parameter(each) for each in question.parameters],
        "responses": {
            "200": {
                "description": inspect.cleandoc(question.answer.__doc__ or question.text),
                "content": {"application/json": {"schema": _ref(question.answer)}},
            }
        },
    }
    for status, text in ERRORS.items():
        document["responses"][status] = {
            "description": text,
            "content": {explain_routes.PROBLEM: {"schema": _ref(problem)}},
        }
    if question.reads:
        document["requestBody"] = {
            "description": question.reads,
            "required": True,
            "content": {
                "application/yaml": {"schema": {"type": "string"}},
                "application/json": {"schema": {"type": "object"}},
            },
        }
    return document


def _parameter(parameter: explain_routes.Parameter) -> JsonDict:
    number = {"type": "integer", "minimum": parameter.least, "maximum": parameter.most}
    schema: JsonDict = number if parameter.kind is int else {"type": "string", "maxLength": explain_routes.MAX_TEXT}
    if not parameter.in_path:
        schema["default"] = parameter.default
    where = "path" if parameter.in_path else "query"
    return {
        "name": parameter.name,
        "in": where,
        "required": parameter.in_path,
        "description": parameter.text,
        "schema": schema,
    }


def _ref(kind: type[msgspec.Struct]) -> JsonDict:
    return {"$ref": REF.format(name=kind.__name__)}
