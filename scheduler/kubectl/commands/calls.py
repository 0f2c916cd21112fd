"""What all commands share: connection and output options, queries, and exit codes."""

import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Any, ClassVar

import click

from scheduler.common import help_sections, lazy_imports, scheduler_client

with lazy_imports.deferred():
    import asyncio

    import orjson
    import yaml

    from scheduler.common.apiserver import client
    from scheduler.kubectl import (
        tables,
    )

FAILED, UNREACHABLE, MISSING, NO_CAPACITY = 1, 3, 4, 5


NOTHING: Mapping[str, str] = MappingProxyType({})


FORMATS: Mapping[str, Callable[[scheduler_client.Answer], str]] = {
    "json": lambda answer: orjson.dumps(answer, option=orjson.OPT_INDENT_2).decode() + "\n",
    "yaml": lambda answer: yaml.safe_dump(answer, sort_keys=False, allow_unicode=True),
}


type Command = Callable[..., Any]


type Fallback = Callable[["client.Client"], Awaitable[scheduler_client.Answer]]


class ConnectedCommand(help_sections.Command):
    """A command whose ``--help`` lists the connection options after its own."""

    sections: ClassVar = {
        "Connection": "--kubeconfig --context --as --as-group --service --server --ca --server-name --observer",
    }


def common(command: Command, formats: Sequence[str] = tuple(FORMATS)) -> Command:
    """Add the output format and connection options that all commands share."""
    file = click.Path(exists=True, dir_okay=False, path_type=Path)
    for add in (
        click.option(
            "-o",
            "--output",
            type=click.Choice(formats),
            help="Output format. json and yaml print the scheduler's complete response.",
        ),
        click.option(
            "--kubeconfig", type=file, help="Path to the kubeconfig file. Defaults to KUBECONFIG or ~/.kube/config."
        ),
        click.option("--context", help="Name of the kubeconfig context to use. Defaults to the current context."),
        click.option(
            "--as",
            "user",
            default="",
            help="User to impersonate, as in kubectl. The output shows only what that user may see.",
        ),
        click.option(
            "--as-group", "groups", multiple=True, help="Group to impersonate, together with --as. Can be repeated."
        ),
        click.option(
            "--service",
            default=scheduler_client.SERVICE,
            show_default=True,
            envvar="MUSTER_SERVICE",
            help="The scheduler's Service, which is reached through the API server's proxy.",
        ),
        click.option(
            "--server",
            default="",
            envvar="MUSTER_SERVER",
            help=(
                "URL of the scheduler for a direct connection, for example after `kubectl -n muster-system "
                "port-forward`."
            ),
        ),
        click.option(
            "--ca", type=file, envvar="MUSTER_CA", help="PEM file with the CA certificates that verify --server."
        ),
        click.option(
            "--server-name",
            default="",
            help="Server name to expect in the certificate of --server, if it differs from the address.",
        ),
    ):
        command = add(command)
    return command


def namespaced(command: Command) -> Command:
    """Give a command the option -n."""
    return click.option(
        "-n", "--namespace", default="", help="Namespace. Defaults to the namespace of the kubeconfig context."
    )(command)


observer_option = click.option(
    "--observer",
    default="",
    envvar="MUSTER_OBSERVER",
    metavar="URL",
    help="URL of the observer for a direct connection. By default it is reached through a port-forward.",
)


def joined(words: Sequence[str]) -> str:
    """Return the arguments ``KIND/NAME`` or ``KIND NAME`` as ``KIND/NAME``."""
    text = "/".join(words)
    if text.count("/") > 1:
        raise click.UsageError(f"{' '.join(words)}: name one workload, as KIND/NAME or KIND NAME")
    return text


class Call:
    """The shared options of one command invocation, with methods to query the scheduler and print the response."""

    def __init__(self, values: dict[str, Any]) -> None:
        names = ("kubeconfig", "context", "server", "ca", "service", "server_name", "user", "groups")
        self.where = scheduler_client.Location(**{name: values.pop(name) for name in names})
        self.output: str | None = values.pop("output")
        self._namespace: str = values.pop("namespace", "")
        self._has_fallen_back = False

    @property
    def json(self) -> bool:
        return self.output == "json"

    @property
    def namespace(self) -> str:
        """The namespace from `-n`, or else from the kubeconfig context."""
        return self._namespace or scheduler_client.namespace(self.where)

    @property
    def home(self) -> str:
        """The namespace from `-n`, or else the one in which Muster is installed."""
        return self._namespace or self.where.service.partition("/")[0]

    def ask_api_server(self, question: Fallback) -> scheduler_client.Answer:
        """Run the coroutine function `question` with an API server client, and return its result."""

        async def ask() -> scheduler_client.Answer:
            async with scheduler_client.api_server(self.where) as api:
                return await question(api)

        return asyncio.run(ask())

    def ask(
        self,
        path: str,
        params: Mapping[str, str] = NOTHING,
        body: bytes | None = None,
        fallback: Fallback | None = None,
    ) -> scheduler_client.Answer:
        """Query the scheduler. If it is unreachable, warn and run `fallback`, if given, against the API server."""
        return asyncio.run(self._ask(path, body, fallback, params))

    async def _ask(
        self, path: str, body: bytes | None, fallback: Fallback | None, params: Mapping[str, str]
    ) -> scheduler_client.Answer:
        if fallback is None or not self._has_fallen_back:
            try:
                async with scheduler_client.scheduler(self.where) as asked:
                    return await asked.ask(path, body, **params)
            except scheduler_client.Unreachable as problem:
                if fallback is None:
                    raise
                click.echo(f"kubectl-muster: {problem}; showing data from GangPlacements and Events instead", err=True)
                self._has_fallen_back = True
        async with scheduler_client.api_server(self.where) as api:
            return await fallback(api)

    def write(self, answer: scheduler_client.Answer, view: Callable[[tables.Paper], None]) -> None:
        """Print a response as JSON or YAML if `-o` was given, else through `view`, with a note if a standby served it."""
        by = answer.get("by") or {}
        if self.output:
            sys.stdout.write(FORMATS[self.output](answer))
            return
        if by.get("note") and by.get("identity"):
            click.echo(f"kubectl-muster: {tables.clean(by['identity'])}: {tables.clean(by['note'])}", err=True)
        view(tables.Paper.standard())


def fail(problem: object, code: int) -> int:
    """Print an error, and return the exit code `code`."""
    click.echo(f"kubectl-muster: {tables.clean(str(problem))}", err=True)
    return code
