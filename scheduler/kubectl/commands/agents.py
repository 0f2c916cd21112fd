"""The commands for AI agents: `approvals`, `approve` and `mcp`."""

import sys
from typing import Any

import click

from scheduler.common import lazy_imports, scheduler_client
from scheduler.kubectl.commands import calls

with lazy_imports.deferred():
    from scheduler.common import exit_errors
    from scheduler.common.apiserver import errors
    from scheduler.kubectl import (
        agent_tools,
        approvals,
    )


@click.command("approvals", cls=calls.ConnectedCommand)
@click.option(
    "-n", "--namespace", default="", help="Namespace of the approvals. Defaults to the namespace of --service."
)
@calls.common
def list_approvals(**values: Any) -> None:
    """List the approvals that agents requested, and their answers."""
    call = calls.Call(values)
    answer = call.ask_api_server(lambda api: approvals.listed(api, call.home))
    call.write(answer, lambda paper: approvals.table(paper, answer))


@click.command(cls=calls.ConnectedCommand)
@click.argument("ticket")
@click.option("--deny", is_flag=True, help="Deny the request instead of approving it.")
@click.option("--reason", default="", help="Reason for the answer. It is recorded with the approval.")
@click.option(
    "-n", "--namespace", default="", help="Namespace of the approvals. Defaults to the namespace of --service."
)
@calls.common
def approve(ticket: str, deny: bool, reason: str, **values: Any) -> None:
    """Approve or deny an agent's request. The answer is final."""
    call = calls.Call(values)
    state = "Denied" if deny else "Approved"
    answer = call.ask_api_server(lambda api: approvals.answered(api, call.home, ticket, state, reason))
    call.write(answer, lambda paper: approvals.sentence(paper, answer))


@click.command(cls=calls.ConnectedCommand)
@calls.namespaced
@calls.common
def mcp(**values: Any) -> None:
    """Run a Model Context Protocol (MCP) server for AI agents.

    It offers read-only queries as tools, on standard input and output.
    """
    call = calls.Call(values)
    problems = (*exit_errors.UNANSWERED, scheduler_client.Unreachable, scheduler_client.Refused, errors.ApiError)
    server = agent_tools.Server(call.ask, call.namespace, problems)
    server.serve(sys.stdin.buffer, sys.stdout.buffer)
