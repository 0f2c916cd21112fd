"""The commands and options of the five programs, from click."""

import inspect
import pkgutil
import textwrap
from collections import Counter
from collections.abc import Iterator

import click

from tools.manual import markdown, sources

SOURCE = "the help texts of the commands and options"
PROGRAMS = {
    "kubectl muster": "scheduler.kubectl.cli:group",
    "muster-scheduler": "scheduler.service.cli:group",
    "muster-dra-driver": "dra_driver.cli:main",
    "muster-gateway": "muster_gateway.cli:group",
    "muster-sim": "simulator.cli:group",
}
INTRODUCTION = """
This page lists every command and option of Muster's five programs; `--help` shows the same texts, and `--version`
prints the version. An option on the
command line takes precedence over its environment variable, and both take precedence over the file of `--config`. With
the Helm chart, set the options of the `run` commands in the [chart values](chart-values.md) `scheduler.settings`,
`driver.settings` and `gateway.settings`. Every option for a duration takes units, as in `90s`, `10m`, `1h30m` or `7d`.
Those whose names end in `-s` also take a bare number of seconds.
"""
SHARED = 4
"""From this many options in common with an earlier command, a command links to that one instead of repeating them."""

HEAD = ("Option", "Default", "Description")

Row = tuple[str, str, str]


def commands(context: click.Context) -> Iterator[click.Context]:
    """Yield a command and all commands below it."""
    yield context
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            if (command := group.get_command(context, name)) and not command.hidden:
                yield from commands(click.Context(command, context, name))


def _help(text: str) -> Iterator[str]:
    """Yield the paragraphs of a help text; click leaves those that start with a backspace as they are."""
    for part in inspect.cleandoc(text).partition("\f")[0].split("\n\n"):
        if part.lstrip().startswith("\b"):
            yield markdown.block(textwrap.dedent(part.partition("\n")[2]).rstrip())
        else:
            yield markdown.paragraph(markdown.inline(part))


def _default(option: click.Option) -> str:
    default = option.to_info_dict()["default"]
    if option.required:
        return "required"
    if isinstance(option.show_default, str):
        return markdown.inline(option.show_default)
    if option.is_flag:
        return "on" if default is True else "off" if option.secondary_opts and default is False else ""
    values = default if isinstance(default, tuple | list) else [default]
    shown = (f"{value:.15g}" if isinstance(value, float) else value for value in values if not callable(value))
    return markdown.code(*(value for value in shown if value not in (None, "")))


def row(option: click.Option, where: str) -> Row:
    text = markdown.inline(sources.required(option.help, f"{where} {option.opts[0]}", "a help text"))
    names = [*option.opts, *option.secondary_opts]
    if isinstance(option.type, click.Choice):
        text += f" One of {markdown.code(*option.type.choices)}."
    if option.envvar:
        text += f" Environment variable: {markdown.code(option.envvar)}."
    return markdown.code(*names), _default(option), text


def _rows(context: click.Context) -> list[Row]:
    options = (each for each in context.command.params if isinstance(each, click.Option) and not each.hidden)
    return [row(option, context.command_path) for option in options if option.name != "version"]


def _common(contexts: list[click.Context]) -> list[Row]:
    """Return the options that most commands of a program have, if there are enough of them for a table."""
    counts = Counter(each for context in contexts for each in _rows(context))
    common = sorted(each for each, count in counts.items() if 2 * count > len(contexts))
    return common if len(common) >= SHARED else []


def _options(context: click.Context, listed: dict[str, list[Row]]) -> Iterator[str]:
    """Yield the options of a command. `listed` has those that have a row already, by their heading."""
    own, links = _rows(context), []
    for heading, theirs in listed.items():
        if len(shared := [each for each in theirs if each in own]) >= SHARED:
            own = [each for each in own if each not in shared]
            which = "the options" if shared == theirs else ", ".join(each[0] for each in shared) + ","
            links.append(f"It takes {which} listed under [{heading}](#{markdown.anchor(heading)}).")
    listed[context.command_path] = own
    yield markdown.table(HEAD, own) if own else ""
    yield markdown.paragraph(" ".join(links))


def blocks() -> Iterator[str]:
    yield markdown.paragraph(INTRODUCTION)
    for program, path in PROGRAMS.items():
        contexts = list(commands(click.Context(pkgutil.resolve_name(path), info_name=program)))
        heading, common = f"Common options of {program}", _common(contexts)
        listed = {heading: common}
        for context in contexts:
            command, name = context.command, context.command_path
            yield f"{'###' if context.parent else '##'} {name}"
            if not isinstance(command, click.Group):
                yield markdown.block(" ".join([name, *command.collect_usage_pieces(context)]))
            yield from _help(sources.required(command.help, name, "a help text"))
            yield from _options(context, listed)
            yield from _help(command.epilog or "")
            if common and not context.parent:
                yield from (f"### {heading}", markdown.table(HEAD, common))
