"""Command-line options from a settings model: each field is an option, a variable ``MUSTER_<NAME>`` and a key of the file."""

from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any, Literal, get_args, get_origin

import click
import pydantic

from scheduler.common import duration_flags, lazy_imports, saved_files, yaml_limits

with lazy_imports.deferred():
    import yaml

MAX_FILE = 1024 * 1024
"""The maximum size of a settings file, in bytes."""


def options(
    model: type[pydantic.BaseModel], command: Callable[..., Any], files: Collection[str] = ()
) -> Callable[..., Any]:
    """Add an option to `command` for each field of `model`, and `--config` for a file with defaults.

    A field whose name ends in ``_s`` holds seconds, and its option also takes a duration such as ``10m``.

    `files` lists the fields that hold paths. In the settings file, such a path is relative to that file's directory if
    it exists there, else to the working directory.
    """
    for name, field in reversed(model.model_fields.items()):
        choices = get_args(field.annotation) if get_origin(field.annotation) is Literal else ()
        kind = duration_flags.Duration() if name.endswith("_s") else None
        command = click.option(
            f"{flag(name)}/--no-{flag(name)[2:]}" if field.annotation is bool else flag(name),
            name,
            envvar=f"MUSTER_{name.upper()}",
            default=None if field.is_required() else field.default,
            type=click.Choice(choices) if choices else kind,
            show_default=True,
            help=field.description,
        )(command)
    return click.option(
        "--config",
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        is_eager=True,
        expose_value=False,
        callback=lambda context, _, path: _take_defaults(model, context, path, files),
        envvar="MUSTER_CONFIG",
        help=(
            "YAML file with default values for these options. Command-line options and environment variables take "
            "precedence."
        ),
    )(command)


def flag(name: str) -> str:
    """Convert a field name to its command-line flag."""
    return f"--{name.replace('_', '-')}"


def validated[Model: pydantic.BaseModel](model: type[Model], values: Mapping[str, Any]) -> Model:
    """Return the settings, or raise a usage error that names each wrong option."""
    try:
        return model.model_validate(values)
    except pydantic.ValidationError as error:
        raise click.UsageError("; ".join(_sentence(problem) for problem in error.errors())) from error


def _sentence(problem: Any) -> str:
    option = f"{flag(str(problem['loc'][0]))}: " if problem["loc"] else ""
    return f"{option}{problem['msg']}"


def _take_defaults(
    model: type[pydantic.BaseModel], context: click.Context, path: Path | None, files: Collection[str]
) -> None:
    """Load a YAML settings file, if given, into the click context as option defaults."""
    if path is None:
        return
    if path.stat().st_size > MAX_FILE:
        raise click.BadParameter(f"{path}: more than {MAX_FILE} bytes")
    try:
        values = yaml_limits.load(saved_files.decode(path.read_bytes(), ""), "") or {}
    except (yaml.YAMLError, ValueError) as error:
        raise click.BadParameter(f"{path}: {error}") from error
    if not isinstance(values, dict):
        raise click.BadParameter(f"{path}: must be a mapping of settings to values")
    values = {str(name).replace("-", "_"): value for name, value in values.items()}  # as the flags are spelled
    unknown = sorted(name for name in values if name not in model.model_fields)
    if unknown:
        raise click.BadParameter(f"{path}: unknown settings {', '.join(unknown)}")
    beside = {name: path.parent / str(values[name]) for name in files if values.get(name)}
    values |= {name: str(file) for name, file in beside.items() if file.is_file()}
    context.default_map = {**(context.default_map or {}), **values}
