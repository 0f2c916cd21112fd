"""``muster-gateway audit``: the log is proved, searched and decided again."""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO

import click

from scheduler.common import bad_input, lazy_imports

with lazy_imports.deferred():
    import orjson

    from muster_gateway.audit import checkpoints, integrations, logs
    from muster_gateway.audit.reviews import proofs, replicas, searches, verifications

FIELDS = ("tenant", "rule", "pool", "gang", "pod", "node", "domain", "claim", "endpoint", "status", "reason", "message")
"""Fields of any hook that say something by themselves, in this order."""

PLACES = click.argument("places", nargs=-1, required=True, metavar="LOG...")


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
        save.write_text("\n".join(log.note for log in opened))
    return 1 if faults else 0


@command.command(name="key")
@PLACES
def print_key(places: Sequence[str]) -> None:
    """Print each log's key in the signed-note verifier format, for witnesses and other tools."""
    for log in _open(places):
        click.echo(checkpoints.verifier_key(log.checkpoint.origin, _key_beside(log)))


@command.command()
@click.argument("decision")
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
def find(decision: str, places: Sequence[str], as_json: bool, namespace: str = "") -> int:
    """Show all decisions about a request, from the gateway to the GPU.

    DECISION can also be a ticket, to show its answer and the requests that needed it.
    """
    if not (places or namespace):
        raise click.UsageError("Give a LOG or --namespace.")
    pods = replicas.Replicas.listed(namespace, places) if namespace else None
    opened = [] if pods else _open(places)
    entries = searches.follow(pods.search, decision) if pods else searches.find(opened, decision)
    unread = pods.unread if pods else {}
    for pod, problem in unread.items():
        click.echo(f"{pod} could not be searched, so records may be missing: {problem}", err=True)
    if not entries:
        click.echo(f"no log has decision {decision}", err=True)
        return 1
    if as_json:
        _print_json(entries, opened)
    else:
        _print_table([("TIME", "HOOK", "OUTCOME", "WHAT"), *(_row(entry.record) for entry in entries)])
    for entry in entries:
        if entry.index == searches.UNSIGNED:
            problem = f"the record of hook {entry.record.get('hook')!r} is only in a journal, so it has no proof yet"
            click.echo(f"{entry.log}: {problem}; start the replica that writes this log", err=True)
    return 1 if unread else 0


@command.command(name="records")
@PLACES
@click.option(
    "--decision", "decisions", multiple=True, required=True, help="A decision ID or a ticket. Can be repeated."
)
def print_records(places: Sequence[str], decisions: Sequence[str]) -> None:
    """Print the records with these IDs as JSON. `find --namespace` runs this in each replica."""
    opened = _open(places)
    _print_json(searches.search(opened, decisions), opened)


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
    for number, line in enumerate(file, 1):
        try:
            entry = orjson.loads(line)
            proved = proofs.is_proved(entry["record"], entry["proof"], public)
        except (ValueError, TypeError, KeyError):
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


def _print_json(entries: Sequence[searches.Match], opened: Sequence[logs.Log]) -> None:
    by_name = {log.files.name: log for log in opened}
    for entry in entries:
        is_signed = entry.index != searches.UNSIGNED
        proof = (entry.proof or proofs.prove(by_name[entry.log], entry.index)) if is_signed else None
        click.echo(orjson.dumps({"log": entry.log, "record": entry.record, "proof": proof}))


def _row(record: Mapping[str, Any]) -> tuple[str, str, str, str]:
    time = datetime.fromtimestamp(float(record.get("time") or 0), UTC).isoformat(" ", "milliseconds")[:-6]
    return time, str(record.get("hook", "")), str(record.get("outcome", "")), summary(record)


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
    parts = path.read_text().split("\n\n")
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
    return ", ".join(parts)
