"""``muster-gateway audit``: verifies, searches and replays the audit log."""

import dataclasses
import functools
import glob
import io
import itertools
import math
import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO

import click

from scheduler.common import bad_input, lazy_imports, outputs, saved_files

with lazy_imports.deferred():
    import orjson

    from muster_gateway.audit import checkpoints, integrations, logs
    from muster_gateway.audit.reviews import proofs, replicas, searches, task_costs, verifications

FIELDS = ("tenant", "rule", "pool", "gang", "pod", "node", "domain", "claim", "endpoint", "status", "reason", "message")
"""Fields of any hook that say something by themselves, in this order."""

PLACES = click.argument("places", nargs=-1, required=True, metavar="LOG...")

UNITS_S = {"s": 1, "m": 60, "h": 3600, "d": 86_400}


class TimeType(click.ParamType[float]):
    """A point in time on the command line, as seconds since 1970."""

    name = "time"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Read an age such as ``2h``, an ISO date or time, or ``@SECONDS``."""
        text = str(value).strip()
        if age := re.fullmatch(r"([0-9]{1,9})([smhd])", text):
            return time.time() - int(age[1]) * UNITS_S[age[2]]
        try:
            if text.startswith("@") and math.isfinite(seconds := float(text[1:])):
                return seconds
            written = datetime.fromisoformat(text)
        except ValueError:
            self.fail(f"{text!r} is neither an age such as 2h nor a time such as 2027-01-31T09:00", param, ctx)
        return written.replace(tzinfo=written.tzinfo or UTC).timestamp()


def _conditions(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that select requests."""
    for option in (
        click.option("--until", type=TimeType(), help="Only requests up to this time."),
        click.option(
            "--since",
            type=TimeType(),
            help="Only requests from this time on: an age such as 2h, or 2027-01-31T09:00 in UTC. Speeds up the search.",
        ),
        click.option("--principal", default="", help="Only requests of this client or agent, such as api-key:planner."),
        click.option("--trace", default="", help="Only requests with this trace ID, or that of this traceparent."),
    ):
        function = option(function)
    return function


def _query(
    trace: str = "", principal: str = "", since: float | None = None, until: float | None = None
) -> searches.Query:
    start, end = -math.inf if since is None else since, math.inf if until is None else until
    if start > end:
        raise click.UsageError("--since is later than --until.")
    if trace and not _trace_id(trace):
        raise click.BadParameter("a trace ID has 32 hexadecimal digits", param_hint="--trace")
    return searches.Query(trace=_trace_id(trace), principal=principal, since=start, until=end)


def _trace_id(text: str) -> str:
    """Return the trace ID that a text is, or that it holds as a traceparent; "" if it is neither."""
    found = re.fullmatch(r"(?:[0-9a-f]{2}-)?([0-9a-f]{32})(?:-[0-9a-f]{16}-[0-9a-f]{2})?", text.strip().lower())
    return found[1] if found else ""


@click.group(name="audit", no_args_is_help=True)
def command() -> None:
    """Verify, search or replay the audit log.

    LOG is a directory or s3://BUCKET/PREFIX that contains one log, or one log in each subdirectory.
    """


@command.command()
@PLACES
@click.option(
    "--key",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="PEM file with the public key of the log.",
)
@click.option(
    "--since",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="File with checkpoints from an earlier --save. Verifies that their entries are still in the log.",
)
@click.option("--quick", is_flag=True, help="Check only some hashes. Suitable for frequent checks.")
@click.option(
    "--save",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Save the checkpoints to this file, for a later --since.",
)
def verify(places: Sequence[str], key: Path | None, since: Path | None, quick: bool, save: Path | None) -> int:
    """Verify that no entry was removed or changed.

    Without --key, the key that is stored beside each log is used. That proves less, because anyone who can write the log
    could have replaced both. Keep the file from --save in a separate place.
    """
    if save and save.exists():  # It may be the file of --since, which then moves on.
        outputs.raise_if_output_is_input(
            save, [key, *(path for place in places for path in Path(place).rglob(glob.escape(save.name)))]
        )
    opened = _open(places)
    signed = "signed, and has only grown" if since else "signed"
    good = signed if quick else "verified"
    before = _read_checkpoints(since) if since else []
    faults = 0
    check = verifications.glance if quick else verifications.verify
    for log in opened:
        public = checkpoints.public_key(key) if key else _key_beside(log)
        report = check(log, public, before)
        outcome = f"{report.count} faults" if report.count else good
        if report.trimmed and not quick:
            outcome += f"; the first {report.trimmed} were deleted here, and only their hashes were checked"
        click.echo(f"{report.name}: {report.checkpoint.size} entries, {outcome}")
        for fault in report.faults:
            click.echo(f"  {fault}")
        faults += report.count
    origins = {log.checkpoint.origin for log in opened}
    for missing in (checkpoint for checkpoint in before if checkpoint.origin not in origins):
        click.echo(f"{missing.origin}: the log of {missing.size} entries is missing")
        faults += 1
    if save and not faults:
        with outputs.replace_file_on_success(save) as fresh:
            fresh.write_text("\n".join(log.note for log in opened))
    return 1 if faults else 0


@command.command(name="key")
@PLACES
def print_key(places: Sequence[str]) -> None:
    """Print each log's key in the signed-note verifier format, for witnesses and other tools."""
    for log in _open(places):
        click.echo(checkpoints.verifier_key(log.checkpoint.origin, _key_beside(log)))


@command.command()
@click.argument("decision", default="", metavar="[ID]")
@click.argument("places", nargs=-1, metavar="[LOG]...")
@click.option(
    "--namespace",
    "-n",
    default="",
    help="Search every replica in this namespace, with `kubectl exec`. LOG is then a path in the pods, by default the chart's.",
)
@click.option(
    "--json", "as_json", is_flag=True, help="Print complete records with their proofs, one JSON object per line."
)
@_conditions
@click.option("--total", is_flag=True, help="Print only the sums of requests, tokens and GPU time.")
def find(
    decision: str, places: Sequence[str], as_json: bool, namespace: str = "", total: bool = False, **conditions: Any
) -> int:
    """Show what happened to a request or a task, and what it cost.

    ID is a decision ID, which leads from the gateway to the GPUs, or a ticket, a trace ID or a principal. Leave it out to
    search by the options alone.
    """
    query = _query(**conditions)
    if query != searches.Query() and _is_place(decision, bool(places or namespace)):
        decision, places = "", (decision, *places)
    if not decision and query == searches.Query():
        raise click.UsageError("Give an ID, --trace, --principal, --since or --until.")
    if not (places or namespace):
        raise click.UsageError("Give a LOG or --namespace.")
    pods = replicas.Replicas.listed(namespace, places) if namespace else None
    opened = [] if pods else _open(places)
    select = pods.select if pods else functools.partial(searches.select, opened)
    entries = _found(select, decision, query)
    cost = task_costs.of(select, entries) if total or not as_json else None
    unread = pods.unread if pods else {}
    for pod, problem in unread.items():
        click.echo(f"{pod} could not be searched, so records may be missing: {problem}", err=True)
    if not entries:
        click.echo(f"no log has decision {decision}" if decision else "no request meets these conditions", err=True)
        return 1
    if cost is None:
        _print_json(entries, opened)
    elif as_json:
        click.echo(orjson.dumps(cost.document()))
    else:
        if not total:
            _print_table([("TIME", "HOOK", "OUTCOME", "WHAT"), *(_row(entry.record) for entry in entries)])
        if total or cost.requests:
            click.echo(cost.sentence())
    for entry in entries:
        if entry.index == searches.UNSIGNED:
            problem = f"the record of hook {entry.record.get('hook')!r} is only in a journal, so it has no proof yet"
            click.echo(f"{entry.log}: {problem}; start the replica that writes this log", err=True)
    return 1 if unread else 0


def _is_place(word: str, has_others: bool) -> bool:
    """Return whether the first argument of `find` is a log, and not an ID."""
    return bool(word) and (not has_others or word.startswith(("s3://", "/")) or Path(word).is_dir())


def _found(select: task_costs.Select, name: str, query: searches.Query) -> list[searches.Match]:
    """Return the records of the decision or ticket with this name, or else those of the trace or the principal."""
    if not name:
        return task_costs.requests(select, query)
    if query.trace or query.principal:
        return task_costs.requests(select, dataclasses.replace(query, decisions=frozenset([name])))
    if entries := searches.follow(lambda ids: select(dataclasses.replace(query, decisions=frozenset(ids))), name):
        return entries
    trace = _trace_id(name)
    return task_costs.requests(select, dataclasses.replace(query, trace=trace, principal="" if trace else name))


@command.command(name="records")
@PLACES
@click.option("--decision", "decisions", multiple=True, help="A decision ID or a ticket. Can be repeated.")
@click.option(
    "--pod", "pods", multiple=True, help="UID of a pod that served the request. Can be repeated. Omits proofs."
)
@_conditions
def print_records(places: Sequence[str], decisions: Sequence[str], pods: Sequence[str] = (), **conditions: Any) -> None:
    """Print the records that meet all conditions as JSON. `find --namespace` runs this in each replica."""
    query = dataclasses.replace(_query(**conditions), decisions=frozenset(decisions), pods=frozenset(pods))
    if query == searches.Query():
        raise click.UsageError("Give --decision or another condition.")
    opened = _open(places)
    _print_json(searches.select(opened, query), opened, with_proofs=not pods)


@command.command()
@click.argument("file", type=click.File("rb"))
@click.option(
    "--key",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    required=True,
    help="PEM file with the public key of the log.",
)
def confirm(file: BinaryIO, key: Path) -> int:
    """Verify records from `find --json` without their log.

    FILE has one record per line. Use - for standard input.
    """
    public = checkpoints.public_key(key)
    faults = 0
    for number, line in enumerate(io.StringIO(saved_files.decode(file.read(), file.name)), 1):
        try:
            entry = orjson.loads(line)
            proved = proofs.is_proved(entry["record"], entry["proof"], public)
        except ValueError, TypeError, KeyError:
            raise bad_input.BadInput("no record with its proof", file=file.name, line=number) from None
        click.echo(f"{file.name}, line {number}: {'is in the log' if proved else 'is not proved'}")
        faults += not proved
    return 1 if faults else 0


@command.command()
@PLACES
@click.option("--decision", default="", help="Replay only the requests with this decision ID.")
def replay(places: Sequence[str], decision: str) -> int:
    """Evaluate recorded requests again under the policies and approvals that were in force."""
    from muster_gateway.audit.reviews import replays  # rules need the library for CEL, which takes its time

    result = replays.replay(_open(places), decision=decision)
    for record, outcome in result.different:
        click.echo(f"{record['decision']}: was {record['outcome']}, would be {outcome}")
    click.echo(
        f"{result.same} the same, {len(result.different)} different, {result.undecided} need more than the policy"
    )
    return 1 if result.different else 0


def _print_json(entries: Iterable[searches.Match], opened: Sequence[logs.Log], with_proofs: bool = True) -> None:
    by_name = {log.files.name: log for log in opened}
    for entry in entries:
        is_signed = with_proofs and entry.index != searches.UNSIGNED
        proof = (entry.proof or proofs.prove(by_name[entry.log], entry.index)) if is_signed else None
        click.echo(orjson.dumps({"log": entry.log, "record": entry.record, "proof": proof}))


def _row(record: Mapping[str, Any]) -> tuple[str, str, str, str]:
    when = datetime.fromtimestamp(float(record.get("time") or 0), UTC).isoformat(" ", "milliseconds")[:-6]
    return when, str(record.get("hook", "")), str(record.get("outcome", "")), summary(record)


def _print_table(rows: Sequence[tuple[str, str, str, str]]) -> None:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        line = "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        click.echo("".join(sign if sign.isprintable() else "?" for sign in line))  # clients write into some fields


def _open(places: Sequence[str]) -> list[logs.Log]:
    return list(itertools.chain.from_iterable(map(logs.open_logs, places)))


def _key_beside(log: logs.Log) -> Any:
    try:
        return checkpoints.read_public_key(log.files.read(integrations.PUBLIC_KEY), log.files.name)
    except FileNotFoundError:
        raise bad_input.BadInput("no key is stored beside the log", file=log.files.name, remedy="give --key") from None


def _read_checkpoints(path: Path) -> list[checkpoints.Checkpoint]:
    """Return the checkpoints of a file; each ends with its signatures and an empty line."""
    parts = saved_files.decode(path.read_bytes(), str(path)).replace("\r\n", "\n").split("\n\n")
    return [checkpoints.read(text) for text in parts[::2] if text.strip()]


def summary(record: Mapping[str, Any]) -> str:
    """Return who, what, where and why, as far as the record says it."""
    parts: list[str] = []
    if who := (record.get("principal") or {}).get("id"):
        parts.append(str(who))
    request = record.get("request") or {}
    if request.get("action") and not (request.get("tool") or request.get("model")):
        parts.append(str(request["action"]))
    parts += [f"{name} {request[name]}" for name in ("tool", "model", "resource") if request.get(name)]
    if request.get("arguments"):
        parts.append(f"arguments {orjson.dumps(request['arguments']).decode()}")
    parts += [f"{name} {record[name]}" for name in FIELDS if record.get(name)]
    if "input_tokens" in record:
        note = " (estimate)" if record.get("tokens_from") == "estimate" else ""
        parts.append(f"{record['input_tokens']} + {record['output_tokens']} tokens{note}")
    for device in record.get("devices") or ():
        parts.append(" ".join(filter(None, (device.get("device"), device.get("uuid")))))
    parts += map(str, record.get("gpus") or ())
    parts += [f"worker {pod}" for pod in record.get("workers") or ()]
    if record.get("prefill"):
        parts.append(f"prefill by {summary(record['prefill'])}")
    return ", ".join(parts)
