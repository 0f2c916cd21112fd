"""A Model Context Protocol (MCP) server on standard input and output that offers the plugin's queries as tools.

Only the tools part of the protocol is implemented. The official library would add a web server and a settings framework
to a plugin that starts for every command.
"""

import importlib.metadata
from collections.abc import Callable, Iterable, Mapping
from concurrent import futures
from dataclasses import dataclass
from typing import Any, BinaryIO
from urllib import parse

import orjson

from scheduler.common.apiserver import priorities

VERSIONS = ("2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05")
"""Supported MCP versions with a handshake, newest first. A client that requests another is offered the newest."""

STATELESS = "2026-07-28"
"""The MCP version without a handshake, in which each request carries its version and client capabilities."""

ABOUT = "io.modelcontextprotocol/"
"""The prefix of MCP's own keys in `_meta`."""

CACHED = {"ttlMs": 300_000, "cacheScope": "public"}
"""Cache hints for the tool list, which changes only with the program."""

PARSE, INVALID, NO_METHOD, BAD_PARAMETERS, INTERNAL, NO_VERSION = -32700, -32600, -32601, -32602, -32603, -32022

AT_ONCE = 8
"""The number of messages handled concurrently."""

type Answer = dict[str, Any]
type Ask = Callable[[str, Mapping[str, str], bytes | None], Answer]
"""Sends (path, query parameters, body) to the scheduler and returns its response."""


class BadCall(Exception):
    """A protocol-level error, with its JSON-RPC error code."""

    def __init__(self, code: int, text: str, data: Answer | None = None) -> None:
        super().__init__(text)
        self.code, self.data = code, data


class BadArguments(Exception):
    """Invalid tool arguments. The message is returned as the tool's result, so that the agent can correct them."""


@dataclass(frozen=True, slots=True)
class Tool:
    """An MCP tool that maps to one route of the explain API.

    Attributes
    ----------
    path : str
        The route, with path arguments in braces. Other arguments become query parameters.
    arguments : dict of name to JSON schema
    body : str
        The argument that is sent as the request body, or "".
    """

    name: str
    text: str
    path: str
    arguments: Mapping[str, Mapping[str, Any]]
    required: tuple[str, ...] = ()
    body: str = ""

    def described(self) -> Answer:
        """Return this tool's entry for a `tools/list` response."""
        schema = {
            "type": "object",
            "properties": dict(self.arguments),
            "required": list(self.required),
            "additionalProperties": False,
        }
        hints = {"readOnlyHint": True, "idempotentHint": True, "openWorldHint": False}
        return {"name": self.name, "description": self.text, "inputSchema": schema, "annotations": hints}

    def ask(self, scheduler: Ask, given: Mapping[str, Any], namespace: str) -> Answer:
        """Validate the tool's arguments, call its route on the scheduler, and return the response.

        Null arguments count as omitted. Raises `BadArguments` for missing, unknown or mistyped arguments.
        """
        given = {name: _whole(value) for name, value in given.items() if value is not None}
        for name in self.required:
            if name not in given:
                raise BadArguments(f"{self.name} needs the argument {name}")
        for name, value in given.items():
            if name not in self.arguments:
                raise BadArguments(
                    f"{self.name} has no argument {name!r}; its arguments are {', '.join(self.arguments)}"
                )
            wanted = self.arguments[name]["type"]
            if type(value) is not TYPES[wanted]:
                raise BadArguments(f"{self.name}: {name} must be of type {wanted}")
        usual = {name: schema["default"] for name, schema in self.arguments.items() if "default" in schema}
        every = {"namespace": namespace} | usual | given
        words = {name: str(value) for name, value in every.items() if name != self.body}
        path = self.path.format_map({name: parse.quote(value, safe="") for name, value in words.items()})
        query = {name: value for name, value in words.items() if f"{{{name}}}" not in self.path}
        answer = scheduler(path, query, given[self.body].encode() if self.body else None)
        whole = answer.get("workload")
        return answer | {"workload": whole | {"gangs": whole["gangs"][:LISTED]}} if whole else answer


TYPES = {"string": str, "integer": int}


def _whole(value: Any) -> Any:
    """Convert an integral float to int, since JSON Schema treats 5.0 as an integer. Other values are unchanged."""
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _text(description: str) -> Mapping[str, Any]:
    return {"type": "string", "description": description}


def _number(description: str, least: int, most: int) -> Mapping[str, Any]:
    return {"type": "integer", "minimum": least, "maximum": most, "description": description}


MANIFEST = _text("Kubernetes objects as for kubectl apply, YAML or JSON.")
NAMESPACE = _text("Namespace. Defaults to the namespace of the kubeconfig's context.")
PRIORITY = _number(
    "Priority value of the gangs, since a manifest only names its PriorityClass.", priorities.LEAST, priorities.MOST
)

REPLICAS = _number("Maximum number of copies to count. Defaults to 1.", 1, 1000)

LISTED = 50
"""The default number of gangs listed. Clients reject long responses, some at 25,000 tokens."""

TOOLS = (
    Tool(
        "count_startable_replicas",
        "Reports how many complete copies of a workload could start now on this cluster's GPUs. It also reports "
        "when the next copy could start and which gangs must finish first, or why it can never start. Nothing is "
        "changed.",
        "/explain/capacity",
        {"manifest": MANIFEST, "namespace": NAMESPACE, "replicas": REPLICAS, "priority": PRIORITY},
        ("manifest",),
        "manifest",
    ),
    Tool(
        "try_manifest",
        "Reports on which nodes and devices the gangs of a manifest would be placed now, or what is missing and "
        "which gangs would have to be preempted. Nothing is changed.",
        "/explain/whatif",
        {"manifest": MANIFEST, "namespace": NAMESPACE, "priority": PRIORITY},
        ("manifest",),
        "manifest",
    ),
    Tool(
        "list_gangs",
        "Lists the running and waiting gangs of GPU pods: where they are running, or why they are waiting and when "
        "they are expected to start.",
        "/explain/gangs",
        {
            "namespace": NAMESPACE,
            "state": _text(
                "List only gangs in this state: Running, Waiting, Incomplete, Allocating, Reserved or Rejected."
            ),
            "limit": {**_number("Maximum number of gangs to list.", 1, 5000), "default": LISTED},
        },
    ),
    Tool(
        "explain_gang",
        "Describes one gang: its devices and why they were chosen, or what blocks it and when it is expected to start.",
        "/explain/gangs/{namespace}/gang/{name}",
        {
            "namespace": NAMESPACE,
            "name": _text("Name of the gang's GangPlacement, or of its owner, such as the JobSet."),
        },
        ("name",),
    ),
)


@dataclass(frozen=True, slots=True)
class Server:
    """An MCP server for one client. Exceptions of the types in `problems` are returned to the agent as tool errors."""

    scheduler: Ask
    namespace: str
    problems: tuple[type[Exception], ...]

    def serve(self, messages: Iterable[bytes], out: BinaryIO) -> None:
        """Handle newline-delimited JSON-RPC messages concurrently until the input ends, writing responses to `out`."""

        def respond(line: bytes) -> None:
            answer = self.answer(line)
            if answer is not None:
                out.write(orjson.dumps(answer) + b"\n")  # a single write, because other threads write too
                out.flush()

        with futures.ThreadPoolExecutor(AT_ONCE) as pool:
            for line in filter(bytes.strip, messages):
                pool.submit(respond, line)

    def answer(self, line: bytes) -> Answer | list[Answer] | None:
        """Return the response to a JSON-RPC message or batch, or None if it needs no response."""
        try:
            message = orjson.loads(line)
        except orjson.JSONDecodeError as problem:
            return _refusal(None, BadCall(PARSE, f"the request is not valid JSON: {problem}"))
        if isinstance(message, list) and message:
            return [answer for each in message if (answer := self._answer(each)) is not None] or None
        return self._answer(message)

    def _answer(self, message: Any) -> Answer | None:
        if not isinstance(message, dict) or not isinstance(message.get("method"), str):
            is_answer = isinstance(message, dict) and not message.keys().isdisjoint(("result", "error"))
            return None if is_answer else _refusal(None, BadCall(INVALID, "this is not a JSON-RPC 2.0 request"))
        number = message.get("id")
        if number is None:  # a notification, which is never answered
            return None
        try:
            return {"jsonrpc": "2.0", "id": number, "result": self._result(message["method"], _parameters(message))}
        except BadCall as problem:
            return _refusal(number, problem)
        except Exception as problem:  # the client waits for an answer, whatever went wrong
            return _refusal(number, BadCall(INTERNAL, f"{type(problem).__name__}: {problem}"))

    def _result(self, method: str, given: Mapping[str, Any]) -> Answer:
        server = {"name": "muster", "version": importlib.metadata.version("muster-scheduler")}
        stateless = _is_stateless(given)
        result: Answer = {}
        match method:
            case "initialize":
                wanted = given.get("protocolVersion")
                version = wanted if wanted in VERSIONS else VERSIONS[0]
                result = {"protocolVersion": version, "capabilities": {"tools": {}}, "serverInfo": server}
            case "server/discover" if stateless:
                result = {"supportedVersions": [STATELESS, *VERSIONS], "capabilities": {"tools": {}}, **CACHED}
            case "tools/list":
                result = {"tools": [tool.described() for tool in TOOLS], **(CACHED if stateless else {})}
            case "tools/call":
                result = self._call(given)
            case _ if method != "ping":
                raise BadCall(NO_METHOD, f"{method[:80]} is not a method of this server")
        return result | {"resultType": "complete", "_meta": {f"{ABOUT}serverInfo": server}} if stateless else result

    def _call(self, given: Mapping[str, Any]) -> Answer:
        tool = next((tool for tool in TOOLS if tool.name == given.get("name")), None)
        arguments = given.get("arguments") or {}
        if tool is None:
            raise BadCall(
                BAD_PARAMETERS, f"there is no such tool; the tools are {', '.join(tool.name for tool in TOOLS)}"
            )
        if not isinstance(arguments, dict):
            raise BadCall(BAD_PARAMETERS, "arguments must be an object")
        problems: tuple[type[Exception], ...] = (BadArguments, *self.problems)
        try:
            answer = _shortened(tool.ask(self.scheduler, arguments, self.namespace))
        except problems as problem:
            text = str(problem) or type(problem).__name__
            return {"content": [{"type": "text", "text": text}], "isError": True}
        return {"content": [{"type": "text", "text": orjson.dumps(answer).decode()}], "structuredContent": answer}


def _shortened(answer: Answer) -> Answer:
    """Collapse each pod's devices into one string of names, in place. Full entries for 64 pods exceed client limits."""
    for gang in (answer, *answer.get("gangs", ())):
        for member in gang.get("members", ()):
            member["devices"] = ",".join(device["device"] for device in member["devices"])
    return answer


def _refusal(number: Any, problem: BadCall) -> Answer:
    """Build a JSON-RPC error response for the request id `number`, which is omitted if None."""
    error = {"code": problem.code, "message": str(problem)} | ({"data": problem.data} if problem.data else {})
    return {"jsonrpc": "2.0"} | ({} if number is None else {"id": number}) | {"error": error}


def _parameters(message: Answer) -> Answer:
    """Return a request's `params`. Raises `BadCall` if it or its `_meta` is not an object."""
    given = message.get("params") or {}
    if not isinstance(given, dict) or not isinstance(given.get("_meta") or {}, dict):
        raise BadCall(BAD_PARAMETERS, "params and its _meta must be objects")
    return given


def _is_stateless(given: Mapping[str, Any]) -> bool:
    """Return whether a request uses the MCP version without a handshake.

    Raises `BadCall` for an unsupported version, or missing client capabilities.
    """
    about = given.get("_meta") or {}
    version = about.get(f"{ABOUT}protocolVersion")
    if version is None or version in VERSIONS:
        return False
    if version != STATELESS:
        known = {"supported": [STATELESS, *VERSIONS], "requested": version}
        raise BadCall(NO_VERSION, "this protocol version is not supported", known)
    if not isinstance(about.get(f"{ABOUT}clientCapabilities"), dict):
        raise BadCall(BAD_PARAMETERS, f"_meta lacks {ABOUT}clientCapabilities")
    return True
