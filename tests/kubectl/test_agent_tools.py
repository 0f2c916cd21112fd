"""The plugin as a server of tools: clients of the Model Context Protocol find and call them."""

import io
import threading
from collections.abc import Mapping
from typing import Any

import jsonschema
import orjson
import pytest

from scheduler.common import scheduler_client
from scheduler.kubectl import agent_tools

ASKED: list[tuple[str, Mapping[str, str], bytes | None]] = []
DEVICES = [{"claim": "devices", "pool": "n0", "device": f"gpu-{number}"} for number in range(2)]
PINGED = threading.Event()


def asked(path: str, query: Mapping[str, str], body: bytes | None) -> dict[str, Any]:
    ASKED.append((path, query, body))
    if query.get("namespace") == "closed":
        raise scheduler_client.Refused("not for you")
    if path.endswith("/broken"):
        raise KeyError("by")
    if path.endswith("/slow"):
        assert PINGED.wait(10)
    return {"gangs": []} if "/gang/" not in path else {"members": [{"pod": "a-0", "devices": DEVICES}]}


SERVER = agent_tools.Server(asked, "ml", (scheduler_client.Refused,))


def call(method: str, **given: Any) -> dict[str, Any]:
    answer = SERVER.answer(orjson.dumps({"jsonrpc": "2.0", "id": 7, "method": method, "params": given}))
    assert isinstance(answer, dict) and answer["id"] == 7
    return answer


def test_a_client_connects_and_finds_tools_whose_arguments_are_described() -> None:
    for wanted, spoken in (("2024-11-05", "2024-11-05"), ("1999-01-01", agent_tools.VERSIONS[0])):
        assert call("initialize", protocolVersion=wanted)["result"]["protocolVersion"] == spoken
    assert SERVER.answer(b'{"jsonrpc": "2.0", "method": "notifications/initialized"}') is None
    for tool in call("tools/list")["result"]["tools"]:
        jsonschema.Draft202012Validator.check_schema(tool["inputSchema"])
        assert tool["description"] and tool["annotations"]["readOnlyHint"]


def test_a_tool_asks_the_scheduler() -> None:
    given = {"manifest": "kind: Pod", "replicas": 3}
    result = call("tools/call", name="count_startable_replicas", arguments=given)["result"]
    assert result["structuredContent"] == {"gangs": []} and orjson.loads(result["content"][0]["text"]) == {"gangs": []}
    assert ASKED.pop() == ("/explain/capacity", {"namespace": "ml", "replicas": "3"}, b"kind: Pod")
    result = call("tools/call", name="explain_gang", arguments={"name": "a/b", "namespace": "x"})["result"]
    assert ASKED.pop() == ("/explain/gangs/x/gang/a%2Fb", {}, None)
    assert result["structuredContent"] == {"members": [{"pod": "a-0", "devices": "gpu-0,gpu-1"}]}


def test_a_question_that_takes_long_holds_up_no_other() -> None:
    """Clients end a server that does not answer their pings soon."""

    class Pipe(io.BytesIO):
        def write(self, line: Any) -> int:
            PINGED.set()
            return super().write(line)

    slow = {"name": "explain_gang", "arguments": {"name": "slow"}}
    asked = [{"id": 1, "method": "tools/call", "params": slow}, {"id": 2, "method": "ping"}]
    pipe = Pipe()
    SERVER.serve([orjson.dumps(message) + b"\n" for message in asked] + [b"\n"], pipe)
    assert [orjson.loads(line)["id"] for line in pipe.getvalue().splitlines()] == [2, 1]


def test_a_client_learns_of_each_failure_and_its_answers_get_none() -> None:
    error = call("tools/call", name="explain_gang", arguments={"name": "broken"})["error"]
    assert error == {"code": agent_tools.INTERNAL, "message": "KeyError: 'by'"}
    assert SERVER.answer(b'{"jsonrpc": "2.0", "id": 1, "result": {}}') is None


@pytest.mark.parametrize(
    ("tool", "arguments", "text"),
    [
        ("list_gangs", {"namespace": "closed"}, "not for you"),
        ("list_gangs", {"limit": "5"}, "list_gangs: limit must be of type integer"),
        ("list_gangs", {"limit": True}, "list_gangs: limit must be of type integer"),
        ("list_gangs", {"size": 1}, "list_gangs has no argument 'size'; its arguments are namespace, state, limit"),
        ("try_manifest", {"manifest": None}, "try_manifest needs the argument manifest"),
    ],
)
def test_an_agent_reads_why_there_is_no_answer(tool: str, arguments: dict[str, Any], text: str) -> None:
    """Only an error of the tool reaches the model, which can then mend its arguments."""
    result = call("tools/call", name=tool, arguments=arguments)["result"]
    assert result == {"content": [{"type": "text", "text": text}], "isError": True}


def test_arguments_are_read_as_models_write_them() -> None:
    """A whole number may have a fraction of zero, and what is left out may be null."""
    given = {"manifest": "kind: Pod", "priority": -5.0, "replicas": None}
    assert "isError" not in call("tools/call", name="count_startable_replicas", arguments=given)["result"]
    assert ASKED.pop()[1] == {"namespace": "ml", "priority": "-5"}


def test_a_list_is_short_unless_the_agent_wants_a_long_one() -> None:
    for given, limit in (({}, "50"), ({"limit": 400}, "400")):
        call("tools/call", name="list_gangs", arguments=given)
        assert ASKED.pop() == ("/explain/gangs", {"namespace": "ml", "limit": limit}, None)


def modern(version: str = agent_tools.STATELESS, **more: Any) -> dict[str, Any]:
    """Return what a request without a handshake says of itself."""
    return {"_meta": {f"{agent_tools.ABOUT}protocolVersion": version} | more}


CAPABILITIES: dict[str, Any] = {f"{agent_tools.ABOUT}clientCapabilities": {}}


def test_a_client_without_a_handshake_is_served() -> None:
    for method in ("server/discover", "tools/list"):
        result = call(method, **modern(**CAPABILITIES))["result"]
        assert result["resultType"] == "complete" and result["ttlMs"] >= 0 and result["cacheScope"] == "public"
        assert result["_meta"][f"{agent_tools.ABOUT}serverInfo"]["name"] == "muster"
    assert agent_tools.STATELESS in call("server/discover", **modern(**CAPABILITIES))["result"]["supportedVersions"]
    result = call("tools/call", name="list_gangs", **modern(**CAPABILITIES))["result"]
    assert (result["structuredContent"], result["resultType"]) == ({"gangs": []}, "complete")
    error = call("tools/list", **modern("2099-01-01", **CAPABILITIES))["error"]
    assert error["code"] == agent_tools.NO_VERSION and error["data"]["requested"] == "2099-01-01"
    assert call("tools/list", **modern())["error"]["code"] == agent_tools.BAD_PARAMETERS
    assert call("server/discover")["error"]["code"] == agent_tools.NO_METHOD, (
        "so a client sees that it has to shake hands"
    )


def test_of_a_batch_only_requests_are_answered() -> None:
    """One version of the protocol has batches."""
    ping, news = {"jsonrpc": "2.0", "id": 1, "method": "ping"}, {"jsonrpc": "2.0", "method": "notifications/cancelled"}
    answers = SERVER.answer(orjson.dumps([ping, news, 1]))
    assert isinstance(answers, list) and [answer.get("id") for answer in answers] == [1, None]
    assert SERVER.answer(orjson.dumps([news])) is None


@pytest.mark.parametrize(
    ("line", "code"),
    [
        (b"{", agent_tools.PARSE),
        (b"[]", agent_tools.INVALID),
        (b'{"id": 1, "method": "resources/list"}', agent_tools.NO_METHOD),
        (b'{"id": 1, "method": "tools/call", "params": [1]}', agent_tools.BAD_PARAMETERS),
        (b'{"id": 1, "method": "tools/call", "params": {"name": "rm"}}', agent_tools.BAD_PARAMETERS),
        (
            b'{"id": 1, "method": "tools/call", "params": {"name": "list_gangs", "arguments": [1]}}',
            agent_tools.BAD_PARAMETERS,
        ),
        (b'{"id": 1, "method": "tools/list", "params": {"_meta": [1]}}', agent_tools.BAD_PARAMETERS),
    ],
)
def test_wrong_messages_are_refused(line: bytes, code: int) -> None:
    answer = SERVER.answer(line)
    assert isinstance(answer, dict) and answer["error"]["code"] == code
    assert answer.get("id", "none") == ("none" if code in (agent_tools.PARSE, agent_tools.INVALID) else 1)
