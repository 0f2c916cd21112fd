"""The command ``kubectl muster``.

Exit codes: 0 done; 1 it failed; 2 it was called wrongly; 3 the scheduler can't be reached; 4 there is no such object;
5 ``whatif``: it would not fit.
"""

from __future__ import annotations

import contextlib
import functools
import io
import sys
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Any, BinaryIO
from urllib import parse

import click

from scheduler.common import bad_input, duration_flags, lazy_imports, saved_files, scheduler_client
from scheduler.common.apiserver import priorities
from scheduler.kubectl.assess import options

with lazy_imports.deferred():
    import asyncio
    import webbrowser

    import orjson
    import yaml

    from scheduler.common import exit_errors
    from scheduler.common.apiserver import client, errors
    from scheduler.inputs.policies import proposals
    from scheduler.kubectl import (
        agent_tools,
        approvals,
        controls,
        policy_views,
        queue_views,
        records,
        tables,
        usage_views,
        views,
    )

FAILED, UNREACHABLE, MISSING, NO_CAPACITY = 1, 3, 4, 5

STARTS = {"now": 0, "later": 3, "never": 4}
"""Exit codes of ``whatif --replicas``."""

KINDS = {"deploy": "deployment", "sts": "statefulset", "po": "pod", "podgroup": "", "podgroups": ""}
"""Other names of kinds for ``explain``. Several kinds are called PodGroup, so that name selects none."""

MAX_MANIFEST = 1024 * 1024

NOTHING: Mapping[str, str] = MappingProxyType({})

FORMATS: Mapping[str, Callable[[scheduler_client.Answer], str]] = {
    "json": lambda answer: orjson.dumps(answer, option=orjson.OPT_INDENT_2).decode() + "\n",
    "yaml": lambda answer: yaml.safe_dump(answer, sort_keys=False, allow_unicode=True),
}

Command = Callable[..., Any]
Fallback = Callable[["client.Client"], Awaitable[scheduler_client.Answer]]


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


class Call:
    """The shared options of one command invocation, with methods to query the scheduler and print the response."""

    def __init__(self, values: dict[str, Any]) -> None:
        names = ("kubeconfig", "context", "server", "ca", "service", "server_name", "user", "groups")
        self.where = scheduler_client.Location(**{name: values.pop(name) for name in names})
        self.output: str | None = values.pop("output")
        self._namespace: str = values.pop("namespace", "")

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
        try:
            async with scheduler_client.scheduler(self.where) as asked:
                return await asked.ask(path, body, **params)
        except scheduler_client.Unreachable as problem:
            if fallback is None:
                raise
            click.echo(f"kubectl-muster: {problem}; showing data from GangPlacements and Events instead", err=True)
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


@click.group(
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
    epilog=(
        "Exit codes: 0 success; 1 failure; 2 usage error; 3 the scheduler is unreachable; 4 object not found; 5 "
        "whatif: the manifest would not fit. See docs/reference/kubectl.md."
    ),
)
@click.version_option(package_name="muster-scheduler", prog_name="kubectl-muster")
def group() -> None:
    """Show where GPU jobs are running, and why others are waiting.

    \b
    kubectl muster assess
    kubectl muster queue -A
    kubectl muster explain job/train -n ml
    kubectl muster whatif -f jobset.yaml && kubectl apply -f jobset.yaml
    """


group.add_command(options.assess)


@group.command()
@namespaced
@click.option("-A", "--all-namespaces", is_flag=True, help="List gangs in all namespaces.")
@click.option(
    "--state",
    default="",
    help="List only gangs in this state: Running, Waiting, Incomplete, Allocating, Reserved or Rejected.",
)
@click.option(
    "--limit", type=click.IntRange(1, 5000), default=500, show_default=True, help="Maximum number of gangs to list."
)
@common
def gangs(all_namespaces: bool, state: str, limit: int, **values: Any) -> None:
    """List gangs, the groups of pods that start together."""
    call = Call(values)
    space = "" if all_namespaces else call.namespace
    params = {"namespace": space, "state": state, "limit": str(limit)}
    answer = call.ask("/explain/gangs", params, fallback=lambda api: records.gangs(api, space, state, limit))
    call.write(answer, lambda paper: views.gangs(paper, answer, all_namespaces))


@group.command()
@namespaced
@click.option("-A", "--all-namespaces", is_flag=True, help="List the gangs of all namespaces that you may read.")
@click.option("--running", is_flag=True, help="Also list running gangs, with the time that they have left.")
@click.option("--finished", is_flag=True, help="Also list the gangs that ended in the last 24 hours.")
@click.option(
    "--since", type=duration_flags.Duration(10**9), help="Like --finished, but look back this far, such as 30m or 7d."
)
@click.option("--expand", is_flag=True, help="Give each gang of a sweep or service its own row.")
@click.option("-w", "--watch", is_flag=True, help="Print the list again whenever it changes. Press Ctrl-C to stop.")
@click.option(
    "--limit", type=click.IntRange(1, 5000), default=500, show_default=True, help="Maximum number of rows in a table."
)
@functools.partial(common, formats=("wide", *FORMATS, "name"))
def queue(all_namespaces: bool, running: bool, watch: bool, limit: int, **values: Any) -> None:
    """List waiting gangs in the order in which they are tried.

    POS is the position in the queue of the whole cluster, or - for a gang outside it, such as a suspended Job. A gang
    that fits may start before those ahead of it. RUNTIME is the assumed run time, with ? for a guess, and START the
    expected time until the start. [x20] marks a row of 20 equal gangs, and * an overridden priority.
    -o wide adds whole names and messages.

    For the reasons behind a position, run: kubectl muster explain KIND/NAME -o wide
    """
    call = Call(values)
    space = "" if all_namespaces else call.namespace
    finished_s = values["since"] or (86_400 if values["finished"] else 0)
    grouping = {"grouped": not values["expand"], "sweeps": call.output != "name"}
    numbers = {"limit": limit, "running": running, "finished": finished_s, **grouping}
    params = {"namespace": space} | {name: str(int(value)) for name, value in numbers.items()}
    ask = functools.partial(call.ask, "/explain/queue", params)
    if not watch:
        _show_queue(call, ask(fallback=lambda api: records.queue(api, space, running, limit)), space)
        return
    for answer in queue_views.changes(ask):
        _show_queue(call, answer, space)
        click.echo("---" if call.output == "yaml" else "")


def _show_queue(call: Call, answer: scheduler_client.Answer, namespace: str) -> None:
    if call.output and call.output in FORMATS:
        sys.stdout.write(FORMATS[call.output](answer))
        return
    if call.output == "name":
        sys.stdout.writelines(f"{name}\n" for name in queue_views.names(answer))
    else:
        queue_views.show(tables.Paper.standard(), answer, namespace, call.output == "wide")
    sys.stdout.flush()
    legend = "" if call.output == "name" else queue_views.legend(answer)
    for note in filter(None, (legend, queue_views.note(answer))):
        click.echo(note, err=True)


class Explain(click.Group):
    """Commands of which `gang` may be left out."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        is_named = not args or args[0] in (*self.commands, *ctx.help_option_names)
        return super().parse_args(ctx, args if is_named else ["gang", *args])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return super().get_command(ctx, "gang" if "/" in cmd_name else cmd_name)


@group.group(cls=Explain, subcommand_metavar="KIND/NAME | COMMAND [ARGS]...")
def explain() -> None:
    """Explain why a workload is waiting, or where it is running.

    KIND/NAME, such as job/train, is short for: gang KIND/NAME
    """


def _names(context: click.Context, _parameter: click.Parameter, begun: str) -> list[str]:
    """Return the gang names that start with `begun`, for shell completion. Any error gives an empty list."""
    values = dict.fromkeys(("kubeconfig", "context", "ca", "output"))
    values |= {
        "server": "",
        "server_name": "",
        "service": scheduler_client.SERVICE,
        "namespace": "",
        "user": "",
        "groups": (),
    }
    given = {name: value for name, value in context.params.items() if name in values and value is not None}
    try:
        call = Call(values | given)
        with contextlib.redirect_stderr(io.StringIO()):
            answer = call.ask("/explain/gangs", {"namespace": call.namespace, "limit": "5000"})
    except Exception:  # shell completion cannot show errors
        return []
    return sorted(gang["name"] for gang in answer["gangs"] if gang["name"].startswith(begun))


@explain.command("gang")
@click.argument("name", shell_complete=_names)
@click.option(
    "--kind",
    default="gang",
    help="Kind of the gang's owner, such as JobSet or Job. Needed only if the name is ambiguous.",
)
@namespaced
@functools.partial(common, formats=("wide", *FORMATS))
def explain_gang(name: str, kind: str, **values: Any) -> None:
    """Show why a gang was placed on its nodes, or why it is pending.

    NAME is the name of its GangPlacement or of its owner, such as a JobSet. For a Deployment, it shows a waiting replica.
    It can begin with the kind, as in job/train.

    -o wide adds the reasons for its position, its pods and devices, the scores, the rejected domains and its history.
    """
    call = Call(values)
    if all(parts := name.partition("/")):
        written = parts[0].partition(".")[0]  # kubectl prints job.batch/train
        kind, name = KINDS.get(written.lower(), written.removesuffix("s")) or kind, parts[2]
    is_wide, space = call.output == "wide", call.namespace
    call.output = None if is_wide else call.output
    path = f"/explain/gangs/{_quoted(space)}/{_quoted(kind)}/{_quoted(name)}"
    try:
        answer = call.ask(path, fallback=lambda api: records.gang(api, space, name))
    except scheduler_client.Refused as refused:
        if not refused.missing or kind.lower() != "pod":
            raise
        _explain_pod(call, name)  # It is no gang of its own.
        return
    call.write(answer, lambda paper: (views.gang if is_wide else views.gang_briefly)(paper, answer))


@explain.command("pod")
@click.argument("name")
@namespaced
@common
def explain_pod(name: str, **values: Any) -> None:
    """Show a pod's gang and node, or the nodes that it can use."""
    _explain_pod(Call(values), name)


def _explain_pod(call: Call, name: str) -> None:
    space = call.namespace
    path = f"/explain/pods/{_quoted(space)}/{_quoted(name)}"
    answer = call.ask(path, fallback=lambda api: records.pod(api, space, name))
    call.write(answer, lambda paper: views.pod(paper, answer))


@group.command()
@click.option(
    "--under", default="", help="Show only this domain and its children. Give its path, or its name if that is unique."
)
@click.option("--depth", type=click.IntRange(0, 32), default=0, help="Number of levels to show. 0 shows all levels.")
@common
def topology(under: str, depth: int, **values: Any) -> None:
    """Show the topology tree with free and used GPUs."""
    call = Call(values)
    try:
        answer = call.ask("/explain/topology", {"under": under, "depth": str(depth)})
    except scheduler_client.Refused as refused:
        if not refused.missing:
            raise
        path = _path_of_domain(under, call.ask("/explain/topology")["domains"], refused)
        answer = call.ask("/explain/topology", {"under": path, "depth": str(depth)})
    call.write(answer, lambda paper: views.topology(paper, answer))


def _path_of_domain(name: str, domains: Sequence[Mapping[str, Any]], refused: scheduler_client.Refused) -> str:
    """Resolve a short domain name to its full path. Raise `refused` if none matches, or a usage error if several do."""
    paths = [str(domain["name"]) for domain in domains if str(domain["name"]).endswith(f"/{name}")]
    if not paths:
        raise refused
    if len(paths) > 1:
        raise click.UsageError(
            f"--under {name}: {len(paths)} domains have this name; specify one of these: {', '.join(paths[:8])}"
        )
    return paths[0]


@group.command()
@click.option(
    "--limit", type=click.IntRange(0, 5000), default=50, show_default=True, help="Maximum number of nodes to list."
)
@common
def top(limit: int, **values: Any) -> None:
    """Show used and free GPUs, tenants and the busiest nodes."""
    call = Call(values)
    answer = call.ask("/explain/top", {"limit": str(limit)})
    call.write(answer, lambda paper: views.top(paper, answer))


@group.command()
@click.option(
    "--since",
    default="7d",
    show_default=True,
    help="How far to look back. The start is rounded down to a full hour, or beyond two days to midnight UTC.",
)
@click.option(
    "--by",
    default="tenant,model",
    show_default=True,
    help="Group by tenant, workload or model. Separate several with commas.",
)
@click.option(
    "--price",
    multiple=True,
    metavar="[MODEL=]PRICE",
    help="Price of a GPU-hour, for one model or for all others. Adds the columns model, cost and reservedCost. Can be repeated.",
)
@functools.partial(common, formats=(*FORMATS, "csv"))
def usage(since: str, by: str, price: tuple[str, ...], **values: Any) -> None:
    """Show who used how many GPU-hours, and how many were lost."""
    call, prices = Call(values), usage_views.read_prices(price)
    names = list(dict.fromkeys(by.split(",") + (["model"] if prices else [])))
    answer = call.ask("/explain/usage", {"since": since, "by": ",".join(names)})
    if not answer["by"]["leads"]:
        raise scheduler_client.Unreachable(
            "a standby replica answered, but only the leader has the usage data; try again"
        )
    answer = usage_views.priced(answer, prices) if prices else answer
    if call.output == "csv":
        usage_views.as_csv(sys.stdout, answer, names)
        for note in answer["notes"]:
            click.echo(f"kubectl-muster: {tables.clean(note)}", err=True)
    else:
        call.write(answer, lambda paper: usage_views.table(paper, answer, names))


@group.command()
@common
def mix(**values: Any) -> None:
    """Show the typical pod sizes that Muster has learned."""
    call = Call(values)
    answer = call.ask("/explain/mix", {})
    call.write(answer, lambda paper: policy_views.mix(paper, answer))


@group.command()
@common
def calendar(**values: Any) -> None:
    """List the reservations for maintenance and for tenants."""
    call = Call(values)
    answer = call.ask("/explain/calendar", {})
    call.write(answer, lambda paper: views.calendar(paper, answer))


@group.command()
@click.option(
    "-f",
    "--filename",
    "files",
    type=click.File("rb"),
    multiple=True,
    help="Manifest file in YAML or JSON, or - for standard input. Can be repeated; the files are evaluated together.",
)
@click.option(
    "--policy",
    metavar="FILE",
    help=(
        "Scoring policy to try: a ScoringPolicy file, a built-in name or preset:NAME. Without -f, it is tried on all "
        "gangs."
    ),
)
@click.option(
    "--priority",
    type=click.IntRange(priorities.LEAST, priorities.MOST),
    default=0,
    help="Priority value of the gangs. Overrides their PriorityClass.",
)
@click.option(
    "--replicas",
    type=click.IntRange(0, 1000),
    default=0,
    help=(
        "Count how many copies of each gang could start, up to this number. Changes the exit codes as described above."
    ),
)
@namespaced
@common
def whatif(files: Sequence[BinaryIO], policy: str | None, priority: int, replicas: int, **values: Any) -> None:
    """Show whether and where a manifest would fit now.

    Prints the nodes and devices, or what is missing, and changes nothing. Exits with 0 if everything fits, and with 5 if
    not. With --replicas, exits with 0 if all copies can start now, 3 if some start later, 4 if they can never start, and
    1 if there is no answer.

    With --policy and without -f, simulates the running and pending gangs under that policy. Shows which gangs would get
    other nodes, and how bandwidth, waits and stranded GPUs would change.
    """
    call = Call(values)
    if not files and (policy is None or replicas or priority):
        raise click.UsageError("specify a manifest with -f, a scoring policy with --policy, or both")
    proposed = [] if policy is None else _policies(policy)
    manifests = (saved_files.decode(file.read(MAX_MANIFEST + 1), file.name).encode() for file in files)
    body = b"\n---\n".join([*manifests, *proposed])
    if not files:
        tried = call.ask("/explain/policy", body=body)
        call.write(tried, lambda paper: policy_views.trial(paper, tried))
        return
    if len(body) > MAX_MANIFEST:
        raise click.UsageError(f"-f {', '.join(file.name for file in files)}: more than {MAX_MANIFEST} bytes")
    params = {"namespace": call.namespace, "priority": str(priority)}
    if replicas:
        _count(call, params | {"replicas": str(replicas)}, body)
        return
    answer = call.ask("/explain/whatif", params, body)
    call.write(answer, lambda paper: views.whatif(paper, answer))
    if not answer["fits"]:
        raise click.exceptions.Exit(NO_CAPACITY)


def _policies(name: str) -> list[bytes]:
    """Load `--policy` and return its objects as YAML. Parsing it locally lets errors name the file and line."""
    try:
        return [yaml.safe_dump(proposals.as_object(each)).encode() for each in proposals.load(name)]
    except bad_input.BadInput as error:
        raise click.UsageError(f"--policy: {error}") from error


def _count(call: Call, params: Mapping[str, str], body: bytes) -> None:
    """Query and print how many copies of a manifest could start. Exit with 0 if all start now, 3 if later, 4 if never."""
    try:
        answer = call.ask("/explain/capacity", params, body)
    except (
        scheduler_client.Unreachable,
        scheduler_client.Refused,
    ) as problem:  # their usual codes mean something else here
        raise click.exceptions.Exit(_fail(problem, FAILED)) from problem
    call.write(answer, lambda paper: views.capacity(paper, answer))
    starts = [answer["starts"], *(gang["starts"] for gang in answer["gangs"])]
    raise click.exceptions.Exit(max(STARTS[each] for each in starts))


@group.command("approvals")
@click.option(
    "-n", "--namespace", default="", help="Namespace of the approvals. Defaults to the namespace of --service."
)
@common
def list_approvals(**values: Any) -> None:
    """List the approvals that agents requested, and their answers."""
    call = Call(values)
    answer = call.ask_api_server(lambda api: approvals.listed(api, call.home))
    call.write(answer, lambda paper: approvals.table(paper, answer))


@group.command()
@click.argument("ticket")
@click.option("--deny", is_flag=True, help="Deny the request instead of approving it.")
@click.option("--reason", default="", help="Reason for the answer. It is recorded with the approval.")
@click.option(
    "-n", "--namespace", default="", help="Namespace of the approvals. Defaults to the namespace of --service."
)
@common
def approve(ticket: str, deny: bool, reason: str, **values: Any) -> None:
    """Approve or deny an agent's request. The answer is final."""
    call = Call(values)
    state = "Denied" if deny else "Approved"
    answer = call.ask_api_server(lambda api: approvals.answered(api, call.home, ticket, state, reason))
    call.write(answer, lambda paper: approvals.sentence(paper, answer))


observer_option = click.option(
    "--observer",
    default="",
    envvar="MUSTER_OBSERVER",
    metavar="URL",
    help="URL of the observer for a direct connection. By default it is reached through a port-forward.",
)


@group.command()
@click.option(
    "--port", type=click.IntRange(0, 65535), default=0, help="Local port to listen on. Defaults to any free port."
)
@click.option("--no-browser", is_flag=True, help="Print the URL without opening a browser.")
@observer_option
@common
def console(port: int, no_browser: bool, observer: str, **values: Any) -> None:
    """Open the web console in a browser.

    The console shows all devices and the pending gangs, as far as your RBAC permissions allow. Press Ctrl-C to stop.
    """
    from scheduler.kubectl import consoles

    call = Call(values)

    def ready(address: str) -> None:
        click.echo(address)
        if not no_browser:
            webbrowser.open(address)

    asyncio.run(consoles.serve(call.where, port, ready, observer))


@group.command()
@click.option(
    "--bundle",
    type=click.Path(dir_okay=False, path_type=Path),
    help=(
        "Also write a support bundle (.tar.gz) to this file, with findings, objects, logs and API responses, but no "
        "secrets."
    ),
)
@click.option("--driver", is_flag=True, help="In a cluster without Muster, also preview Muster's DRA driver.")
@common
def doctor(bundle: Path | None, driver: bool, **values: Any) -> None:
    """Check the installation, and print a remedy for each problem.

    In a cluster without Muster, shows what the recommended installation would change. Changes nothing.

    Exits with 1 if something is broken, or if Muster can't be installed on the cluster.
    """
    from scheduler.kubectl import examinations  # the other commands start sooner without it

    call = Call(values)
    answer = asyncio.run(examinations.examined(call.where, bundle, driver))
    call.write(answer, lambda paper: examinations.table(paper, answer))
    if any(finding["verdict"] == "fail" for finding in answer["findings"]):
        raise click.exceptions.Exit(FAILED)


@group.command()
@click.option(
    "--undo", is_flag=True, help="Resume the admission policy, and put the admission check back into its queues."
)
@common
def bypass(undo: bool, **values: Any) -> None:
    """Let workloads start while Muster is down.

    Suspends the admission policy that gates new pods, and removes Muster's admission check from all ClusterQueues.
    Resumes any job that Muster has left suspended. If the scheduler has no leader, also ungates all waiting pods, so
    that kube-scheduler places them one by one, regardless of quotas. Needs only the API server.

    Exits with 1 if a step has failed.
    """
    from scheduler.programs.installation import gate_bypass  # the other commands start sooner without it

    call = Call(values)

    def show(paper: tables.Paper) -> None:
        for line in [*answer["changes"], *answer["waiting"], *answer["problems"]] or ["Nothing had to be changed."]:
            paper.line(line)
        if answer["changes"] and not undo:
            paper.line("When Muster is back, run: kubectl muster bypass --undo")

    answer = call.ask_api_server(lambda api: gate_bypass.bypass(api, call.home, undo))
    call.write(answer, show)
    if answer["problems"]:
        raise click.exceptions.Exit(FAILED)


def recorded(command: Command) -> Command:
    """Give a command the options that say where the record of jobs is."""
    command = observer_option(command)
    return click.option(
        "--from",
        "folder",
        type=click.Path(exists=True, file_okay=False, path_type=Path),
        help="Read a saved record from this directory instead of fetching it from the observer.",
    )(command)


@group.command()
@click.option("-A", "--all-namespaces", is_flag=True, help="List the jobs of all namespaces.")
@click.option("--tenant", default="", help="List only the jobs of this tenant, in all namespaces.")
@click.option("--since", default="", metavar="DURATION", help="List only jobs that ended within this time, such as 7d.")
@click.option("--limit", type=click.IntRange(1), default=50, show_default=True, help="Maximum number of jobs to list.")
@recorded
@namespaced
@common
def history(
    all_namespaces: bool, tenant: str, since: str, limit: int, folder: Path | None, observer: str, **values: Any
) -> None:
    """List finished jobs, with their outcome, wait and run time.

    A job that was evicted has a row for each run. Needs access to the record; see docs/reference/observe.md.
    """
    from scheduler.core.model import time_limits
    from scheduler.kubectl import finished_jobs, record_files  # the other commands start sooner without them

    try:
        since_s = time.time() - time_limits.duration_s(since) if since else 0.0
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--since") from error
    everywhere = all_namespaces or ((tenant or folder) and not values["namespace"])
    call = Call(values)
    namespace, home = "" if everywhere else call.namespace, call.where.service.partition("/")[0]
    try:
        files = record_files.load(folder) if folder else asyncio.run(record_files.fetch(call.where, home, observer))
        answer = finished_jobs.listed(files, namespace, tenant, since_s, limit)
    except bad_input.BadInput as problem:
        raise click.exceptions.Exit(_fail(problem, FAILED)) from problem
    call.write(answer, lambda paper: finished_jobs.table(paper, answer, namespace))


@group.command()
@recorded
@click.option(
    "--save",
    type=click.Path(file_okay=False, path_type=Path),
    help="Also save the record to this directory. muster-sim takes the directory as its TRACE.",
)
@click.option(
    "-n", "--namespace", default="", help="Namespace of the observer. Defaults to the namespace of --service."
)
@click.option(
    "--policy",
    default="",
    metavar="FILE",
    help="ScoringPolicy to use in the replay. Its runTime.crossingPercent changes the simulated run times.",
)
@click.option(
    "--resumable",
    type=click.IntRange(0, 100),
    default=0,
    metavar="PERCENT",
    help="Also replay the record as if this share of the jobs resumed from checkpoints.",
)
@common
def report(folder: Path | None, observer: str, save: Path | None, policy: str, resumable: int, **values: Any) -> None:
    """Report on the recorded jobs, and save the record.

    In observe mode, it compares the recorded jobs with a simulation of the same jobs under Muster. If Muster is
    scheduling, it compares the jobs before and after the latest configuration changes. Needs the Python extra `sim`.
    See docs/reference/observe.md.
    """
    from scheduler.kubectl import record_files, reports  # the other commands start sooner without them

    call = Call(values)
    if save:
        record_files.check_unused(save)
    try:
        files = (
            record_files.load(folder) if folder else asyncio.run(record_files.fetch(call.where, call.home, observer))
        )
        if save:
            record_files.save(files, save)
        answer = reports.compare(files, folder, policy=policy, resumable=resumable)
    except bad_input.BadInput as problem:
        raise click.exceptions.Exit(_fail(problem, FAILED)) from problem
    call.write(answer, lambda paper: reports.table(paper, answer))


@group.command()
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--last", type=click.IntRange(1), help="Save only this number of the newest logs. Each leader begins a new log."
)
@observer_option
@click.option(
    "-n", "--namespace", default="", help="Namespace of the observer. Defaults to the namespace of --service."
)
@common
def decisions(folder: Path, last: int | None, observer: str, **values: Any) -> None:
    """Save the scheduler's decision logs to FOLDER.

    The logs come from the observer's volume, so they include those of earlier pods. If FOLDER already has logs, only
    what is new is added.

    \b
    kubectl muster decisions logs && muster-sim replay --audit logs
    """
    from scheduler.kubectl import decision_logs  # the other commands start sooner without it

    call = Call(values)
    terms = asyncio.run(decision_logs.save(call.where, call.home, observer, folder, last or 0))
    saved = f"saved the decision logs in {folder}; they have the names of jobs, tenants and nodes"
    call.write({"folder": str(folder), "terms": terms}, lambda _: click.echo("\n".join((*terms, saved))))


@group.command()
@namespaced
@common
def mcp(**values: Any) -> None:
    """Run a Model Context Protocol (MCP) server for AI agents.

    It offers read-only queries as tools, on standard input and output.
    """
    call = Call(values)
    problems = (*exit_errors.UNANSWERED, scheduler_client.Unreachable, scheduler_client.Refused, errors.ApiError)
    server = agent_tools.Server(call.ask, call.namespace, problems)
    server.serve(sys.stdin.buffer, sys.stdout.buffer)


def _quoted(name: str) -> str:
    return parse.quote(name, safe="")


def _control(call: Call, change: Fallback) -> None:
    answer = call.ask_api_server(change)
    call.write(answer, lambda paper: paper.line(answer["message"]))


@group.command()
@click.argument("workload", metavar="KIND/NAME")
@namespaced
@common
def hold(workload: str, **values: Any) -> None:
    """Keep a waiting workload, such as job/train, from starting.

    It keeps its position in the queue, and reserves nothing. Running pods are not affected.
    """
    call = Call(values)
    _control(call, lambda api: controls.hold(api, call.namespace, workload))


@group.command()
@click.argument("workload", metavar="KIND/NAME")
@namespaced
@common
def release(workload: str, **values: Any) -> None:
    """Let a held workload, such as job/train, start again."""
    call = Call(values)
    _control(call, lambda api: controls.release(api, call.namespace, workload))


@group.command(context_settings={"ignore_unknown_options": True})  # for negative numbers
@click.argument("workload", metavar="KIND/NAME")
@click.argument("value", type=click.IntRange(-(10**9), 10**9), required=False)
@click.option("--reset", is_flag=True, help="Restore the workload's original priority.")
@namespaced
@common
def priority(workload: str, value: int | None, reset: bool, **values: Any) -> None:
    """Change a workload's priority (administrators).

    VALUE is a number like that of a PriorityClass, and higher values go first. If you raise it, the workload can
    preempt workloads of lower priority, as it could with such a PriorityClass.
    """
    if reset == (value is not None):
        raise click.UsageError("give either a VALUE or --reset, as in: kubectl muster priority job/train 1000")
    call = Call(values)
    _control(call, lambda api: controls.set_priority(api, call.namespace, workload, value))


def _one_scope(tenant: str, cluster: bool) -> None:
    if cluster == bool(tenant):
        raise click.UsageError("give either a TENANT or --cluster")


@group.command()
@click.argument("tenant", default="")
@click.option("--cluster", is_flag=True, help="Stop all tenants.")
@click.option("--reason", default="", help="A one-line reason that users see in the status of their waiting gangs.")
@common
def stop(tenant: str, cluster: bool, reason: str, **values: Any) -> None:
    """Stop new starts for a tenant or the cluster (administrators).

    The tenant's descendants are stopped too. Nothing is evicted, running gangs get replacements for lost pods, and
    running services are not affected.
    """
    _one_scope(tenant, cluster)
    if not reason.isprintable():
        raise click.UsageError("--reason has a control character; write one line of text")
    _control(Call(values), lambda api: controls.stop(api, tenant, reason))


@group.command()
@click.argument("tenant", default="")
@click.option(
    "--cluster",
    is_flag=True,
    help="Resume starts in the whole cluster. Tenants that were stopped individually stay stopped.",
)
@common
def resume(tenant: str, cluster: bool, **values: Any) -> None:
    """Allow new starts again after `stop` (administrators)."""
    _one_scope(tenant, cluster)
    _control(Call(values), lambda api: controls.resume(api, tenant))


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    try:
        code = group.main(args=arguments, prog_name="kubectl muster", standalone_mode=False)
    except click.ClickException as error:
        error.show()
        return 2
    except click.Abort, KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        return FAILED
    except scheduler_client.Unreachable as error:
        return _fail(error, UNREACHABLE)
    except scheduler_client.Refused as error:
        return _fail(error, MISSING if error.missing else FAILED)
    except errors.ApiError as error:
        return _fail(f"API server: {error}", FAILED)
    except exit_errors.UNANSWERED as error:
        return _fail(str(error) or type(error).__name__, FAILED)
    return code if isinstance(code, int) else 0


def _fail(problem: object, code: int) -> int:
    click.echo(f"kubectl-muster: {tables.clean(str(problem))}", err=True)
    return code


if __name__ == "__main__":
    sys.exit(main())
