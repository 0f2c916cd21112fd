"""Approvals are listed and answered with the plugin, as a process of its own."""

import io
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from muster_gateway.policies import request_details
from muster_gateway.workers import approval_objects
from scheduler.common.apiserver import client, paths
from scheduler.kubectl import approvals, tables
from tests import testbed
from tests.gateway.workers import tickets
from tests.kubectl import plugin
from tests.testbed import embedded

MANIFESTS = Path(testbed.__file__).parents[2] / "deploy" / "gateway" / "approvals.yaml"


class Server(embedded.Server):
    """An API server that takes everybody for Alice."""

    def _answer(self, request: Any, target: Any, body: Any) -> tuple[int, Any]:
        if target.kind.plural == "selfsubjectreviews":
            return 201, {"status": {"userInfo": {"username": "alice"}}}
        return super()._answer(request, target, body)


@pytest.fixture
async def kubeconfig(tmp_path: Path) -> AsyncIterator[Path]:
    """An API server with two tickets."""
    async with Server() as server:
        kind = embedded.kinds.Kind("authentication.k8s.io", "v1", "selfsubjectreviews", "SelfSubjectReview", False)
        server.objects.served["authentication.k8s.io", "v1", "selfsubjectreviews"] = kind
        file = server.kubeconfig(tmp_path / "kubeconfig")
        async with await client.Client.connect(file) as api:
            await api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
            definition = next(iter(yaml.safe_load_all(MANIFESTS.read_text())))
            await api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), definition)
            for name, tool in (("t-1", "pay"), ("t-2", "delete")):
                request = {"tool": tool, "host": "tools.test", "path": "/mcp", "arguments": '{"eur": 5}'}
                ticket = {"ticket": name, "asked": 0, "principal": "planner", "actors": [], "tenant": "", "rule": "pay"}
                ticket |= {"valid_s": 600, "uses": 1, "request": request}
                item = approval_objects.from_ticket(ticket, "muster-system")
                await api.create(paths.of("muster.dev/v1alpha1", "approvals", "muster-system"), item)
        yield file


async def test_a_ticket_is_answered_once(kubeconfig: Path) -> None:
    said = await plugin.call("approve", "t-1", "--kubeconfig", kubeconfig)
    assert (said.code, said.err) == (0, "")
    assert said.out == "Approved: planner may call tool pay at tools.test/mcp, once within 600 s.\n"
    said = await plugin.call("approve", "t-1", "--deny", "--kubeconfig", kubeconfig)
    assert said.code == 1 and "alice has already answered it: Approved" in said.err
    said = await plugin.call("approve", "t-3", "--kubeconfig", kubeconfig)
    assert said.code == 4 and "there is no such ticket" in said.err


def test_an_approver_sees_query_headers_and_body() -> None:
    request = {"method": "POST", "path": "/load", "target": "/load?force=1", "body": "x" * 20_000 + "end"}
    ticket = {"ticket": "t-1", "asked": 0, "principal": "planner", "actors": [], "tenant": "", "rule": "load"}
    item = approval_objects.from_ticket(ticket | {"valid_s": 600, "uses": 1, "request": request}, "muster-system")
    item["metadata"]["creationTimestamp"] = item["spec"]["asked"]
    out = io.StringIO()
    approvals.table(tables.Paper(out, False), {"approvals": [item]})
    assert "target: /load?force=1" in out.getvalue()
    assert request["body"] in out.getvalue().replace("\n", "")
    assert approvals.DETAILS == request_details.NAMES


async def test_what_waits_is_listed_first_with_its_arguments(kubeconfig: Path) -> None:
    said = await plugin.call(
        "approve", "t-1", "--deny", "--reason", "too dear", "--kubeconfig", kubeconfig, "-o", "json"
    )
    assert said.json["status"]["reason"] == "too dear" and said.json["status"]["by"] == "alice"
    head, waiting, denied = (await plugin.call("approvals", "--kubeconfig", kubeconfig)).out.splitlines()
    assert head.split() == ["TICKET", "STATE", "BY", "AGE", "PRINCIPAL", "WANTS", "ARGUMENTS"]
    assert waiting.split()[:2] == ["t-2", "Waiting"] and waiting.endswith(
        'call tool delete at tools.test/mcp   {"eur": 5}'
    )
    assert denied.split()[:3] == ["t-1", "Denied", "alice"]
    said = await plugin.call("approvals", "--kubeconfig", kubeconfig, "-o", "json")
    assert [item["metadata"]["name"] for item in said.json["approvals"]] == ["t-2", "t-1"]
    assert (await plugin.call("approvals", "-n", "default", "--kubeconfig", kubeconfig)).out.startswith(
        "There are no approval requests"
    )


@pytest.mark.parametrize(
    "more",
    [
        {},
        {"model": "llama", "action": "infer"},
        {"model": "llama", "tool": "pay", "action": "retire"},
        dict.fromkeys(("model", "tool", "action", "pool"), "x" * 2000 + "end"),
        {"path": "/v1/files/weights" + "/a" * 1000 + "/end"},
    ],
)
@pytest.mark.parametrize("on_terminal", [False, True])
def test_every_view_shows_method_host_and_path(more, on_terminal) -> None:
    request = {"method": "DELETE", "host": "llm.test", "path": "/v1/files/weights", "pool": "ml/chat"} | more
    item = approval_objects.from_ticket(tickets.ticket(request=request, actors=["writer"]), "muster-system")
    item["metadata"]["creationTimestamp"] = item["spec"]["asked"]
    assert "DELETE llm.test/v1/files/weights" in item["spec"]["wants"] and len(item["spec"]["wants"]) <= 1024
    for view, shown in ((approvals.table, {"approvals": [item]}), (approvals.sentence, item)):
        out = io.StringIO()
        view(tables.Paper(out, on_terminal), shown)
        assert {text for text in (*request.values(), "writer") if text not in out.getvalue()} <= {"infer"}
