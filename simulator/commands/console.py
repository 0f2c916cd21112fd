"""The output that all commands share: errors about the user's input, progress and tables on the terminal, and JSON."""

import json
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NoReturn

import click
import pydantic
import yaml

from scheduler.common import lazy_imports
from simulator import workers
from simulator.report import calls

with lazy_imports.deferred():
    import rich.console

    from simulator.report import sheet, tables

BAD_INPUT = (ValueError, OSError, pydantic.ValidationError, yaml.YAMLError)
"""Errors that input causes. Readers raise subclasses of ValueError with file, line and field in the message;
a broken invariant of ours is an AssertionError and keeps its traceback."""

RECORD_FILES = ("trace.csv", "fleet.json", "state.json", "tenants.json", "policies.json")
"""The files that a command reads if an argument is the folder of a saved record."""


class InputError(ValueError):
    """Input that a command refuses; the message names file, field and remedy."""


class Interrupted(Exception):
    """A command was interrupted and has put out a partial result that says so."""


def words(error: BaseException) -> str:
    """Return one message for one error: what is wrong, where, and what was found."""
    match error:
        case pydantic.ValidationError():
            return "; ".join(_fault(fault) for fault in error.errors())
        case OSError() if error.filename:
            return f"{error.filename}: {error.strerror or error}"
        case yaml.MarkedYAMLError() if error.problem_mark:
            mark = error.problem_mark
            return f"{mark.name}, line {mark.line + 1}: {error.problem}; write valid YAML"
    return str(error) or type(error).__name__


def _fault(fault: Any) -> str:
    """Return one pydantic fault as ``spec.pods.rule: message, got 'x'``."""
    place = ".".join(str(part) for part in fault["loc"])
    return f"{place or 'document'}: {fault['msg'].lower()}, got {str(fault['input'])[:60]!r}"


def refuse(message: str) -> NoReturn:
    """Stop with exit code 2 and this message."""
    raise InputError(message)


def call() -> calls.Call:
    """Return what the user typed, for reports that name it; nothing outside of a command."""
    context = click.get_current_context(silent=True)
    own = context.find_root().obj if context else None
    return own if isinstance(own, calls.Call) else calls.Call()


def input_files(*further: object) -> list[Path | str]:
    """Return every argument of the running command that may name a file that it reads, and the strings in `further`."""
    given = click.get_current_context().params
    return list(_strings([*further, *(value for name, value in given.items() if name not in ("out", "output"))]))


def _strings(value: object) -> Iterator[Path | str]:
    match value:
        case str() | Path():
            yield value
            yield from (Path(value, name) for name in RECORD_FILES)
        case dict():
            yield from _strings(list(value.values()))
        case list() | tuple():
            for item in value:
                yield from _strings(item)


def terminal() -> rich.console.Console:
    """Return the console for tables on stdout; a pipe gets at least 100 columns and no colour."""
    return rich.console.Console(width=None if sys.stdout.isatty() else 100, highlight=False)


def progress() -> rich.console.Console:
    """Return the console for people on stderr; nothing is written there when it is no terminal."""
    return rich.console.Console(stderr=True, quiet=not sys.stderr.isatty())


def show(sheets: Iterable[sheet.Sheet]) -> None:
    """Print tables on stdout."""
    tables.show(terminal(), sheets)


def note(notes: Iterable[str]) -> None:
    """Say on stderr what was assumed or left out, each thing once."""
    for words in dict.fromkeys(notes):
        click.echo(f"note: {words}", err=True)


def assumptions(sentences: Iterable[str]) -> None:
    """Print what the answers above rest on."""
    click.echo("\n".join(["", "Assumptions:", *(f"- {sentence}" for sentence in sentences), ""]))


def put_json(value: Any) -> None:
    """Print one JSON document with sorted keys on stdout, for programs."""
    click.echo(json.dumps(value, indent=2, sort_keys=True, ensure_ascii=False, allow_nan=False))


json_option = click.option(
    "--json", "as_json", is_flag=True, help="Print one JSON document on stdout instead of tables."
)


exact_option = click.option(
    "--exact",
    is_flag=True,
    help="Use no estimates by compiled code to shorten a long search. With quotas or preemption this can take hours.",
)


class Workers(click.ParamType[workers.Processes]):
    """The type of the option ``--workers``: a number of processes, or the address of a Dask scheduler."""

    name = "N|ADDRESS"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> workers.Processes:
        """Return the number or the address."""
        words = str(value)
        if "://" in words:
            return words
        if not words.isdecimal() or not 1 <= int(words) <= 1024:
            self.fail(f"{words!r} is no number from 1 to 1024 and no address like tcp://head:8786", param, ctx)
        return int(words)


workers_option = click.option(
    "--workers",
    type=Workers(),
    default=workers.default,
    show_default="cores",
    help="Number of worker processes, or the address of a Dask scheduler. It does not affect the result.",
)
