"""The command `whatif`."""

from collections.abc import Mapping, Sequence
from typing import Any, BinaryIO

import click

from scheduler.common import bad_input, lazy_imports, saved_files, scheduler_client
from scheduler.common.apiserver import priorities
from scheduler.kubectl.commands import calls

with lazy_imports.deferred():
    import yaml

    from scheduler.inputs.policies import proposals
    from scheduler.kubectl import (
        policy_views,
        views,
    )

STARTS = {"now": 0, "later": 3, "never": 4}
"""Exit codes of ``whatif --replicas``."""


MAX_MANIFEST = 1024 * 1024


@click.command(cls=calls.ConnectedCommand)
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
@calls.namespaced
@calls.common
def whatif(files: Sequence[BinaryIO], policy: str | None, priority: int, replicas: int, **values: Any) -> None:
    """Show whether and where a manifest would fit now.

    Prints the nodes and devices, or what is missing, and changes nothing. Exits with 0 if everything fits, and with 5 if
    not. With --replicas, exits with 0 if all copies can start now, 3 if some start later, 4 if they can never start, and
    1 if there is no answer.

    With --policy and without -f, simulates the running and pending gangs under that policy. Shows which gangs would get
    other nodes, and how bandwidth, waits and stranded GPUs would change.
    """
    call = calls.Call(values)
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
        raise click.exceptions.Exit(calls.NO_CAPACITY)


def _policies(name: str) -> list[bytes]:
    """Load `--policy` and return its objects as YAML. Parsing it locally lets errors name the file and line."""
    try:
        return [yaml.safe_dump(proposals.as_object(each)).encode() for each in proposals.load(name)]
    except bad_input.BadInput as error:
        raise click.UsageError(f"--policy: {error}") from error


def _count(call: calls.Call, params: Mapping[str, str], body: bytes) -> None:
    """Query and print how many copies of a manifest could start. Exit with 0 if all start now, 3 if later, 4 if never."""
    try:
        answer = call.ask("/explain/capacity", params, body)
    except (
        scheduler_client.Unreachable,
        scheduler_client.Refused,
    ) as problem:  # their usual codes mean something else here
        raise click.exceptions.Exit(calls.fail(problem, calls.FAILED)) from problem
    call.write(answer, lambda paper: views.capacity(paper, answer))
    starts = [answer["starts"], *(gang["starts"] for gang in answer["gangs"])]
    raise click.exceptions.Exit(max(STARTS[each] for each in starts))
