"""The commands and options of the five programs, from click."""

import inspect
import pkgutil
import textwrap
from collections import Counter
from collections.abc import Iterator

import click

from scheduler.common import help_sections
from tools.manual import markdown, sources

SOURCE = "the help texts of the commands and options"
PROGRAMS = {
    "flags-kubectl": ("kubectl muster", "scheduler.kubectl.cli:group"),
    "flags-scheduler": ("muster-scheduler", "scheduler.programs.service.cli:group"),
    "flags-driver": ("muster-dra-driver", "dra_driver.cli:main"),
    "flags-gateway": ("muster-gateway", "muster_gateway.cli:group"),
    "flags-simulator": ("muster-sim", "simulator.cli:group"),
}
"""The name and the group of commands of each program, by its page."""

INTRODUCTION = """
Each program has a page with all its commands and options. `--help` shows the same texts, and `--version` prints the
version.
"""
RULES = {
    "Chart values": """
        With the Helm chart, set the options of the `run` commands in the [chart values](chart-values.md)
        `scheduler.settings`, `driver.settings` and `gateway.settings`, without the leading dashes.
        """,
    "Environment variables": """
        Where a page says that a command's options have variables, `--log-level` is `MUSTER_LOG_LEVEL`, and so on. The
        command line takes precedence over a variable, and both take precedence over the file of `--config`.
        """,
    "Durations": """
        Every option for a duration takes units, as in `90s`, `10m`, `1h30m` or `7d`. Those whose names end in `-s` also
        take a bare number of seconds.
        """,
}
SHARED = 4
"""From this many options in common with an earlier command, a command links to that one instead of repeating them."""

HEAD = ("Option", "Default", "Description")

type Row = tuple[str, str, str]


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


def row(option: click.Option, where: str, *, names_variable: bool = True) -> Row:
    text = markdown.inline(sources.required(option.help, f"{where} {option.opts[0]}", "a help text"))
    names = [*option.opts, *option.secondary_opts]
    if isinstance(option.type, click.Choice):
        text += f" One of {markdown.code(*option.type.choices)}."
    if option.envvar and names_variable:
        text += f" Environment variable: {markdown.code(option.envvar)}."
    return markdown.code(*names), _default(option), text


def _shown(context: click.Context) -> list[click.Option]:
    """Return the options of a command in the order of its ``--help``."""
    options = (option for section in help_sections.options_by_heading(context).values() for option in section)
    return [option for option in options if option in context.command.params and option.name != "version"]


def _has_usual_variable(option: click.Option) -> bool:
    return option.envvar in {f"MUSTER_{flag.lstrip('-').replace('-', '_').upper()}" for flag in option.opts}


def _have_variables(context: click.Context) -> bool:
    """Return whether one sentence can name the variables of a command: most of its options have the usual one."""
    options = _shown(context)
    usual = sum(map(_has_usual_variable, options))
    return usual >= SHARED and 2 * usual > len(options)


def _rows(context: click.Context) -> list[Row]:
    by_rule = _have_variables(context)
    return [
        row(option, context.command_path, names_variable=not (by_rule and _has_usual_variable(option)))
        for option in _shown(context)
    ]


def _tables(context: click.Context, rows: list[Row]) -> Iterator[str]:
    """Yield some of a command's rows, with a table for each section of its ``--help``."""
    row_of = dict(zip(_shown(context), _rows(context), strict=True))
    for heading, options in help_sections.options_by_heading(context).items():
        if own := [row_of[option] for option in options if row_of.get(option) in rows]:
            yield markdown.table(HEAD if heading == help_sections.MAIN else (heading, *HEAD[1:]), own)


def _variables(context: click.Context) -> str:
    without = [option.opts[0] for option in _shown(context) if not option.envvar]
    exception = f", except for {markdown.code(*without)}" if without else ""
    return f"The options have [environment variables](flags.md#environment-variables){exception}."


def _common(contexts: list[click.Context]) -> list[Row]:
    """Return the options that most commands of a program have, if there are enough of them for a table."""
    counts = Counter(each for context in contexts for each in _rows(context))
    common = [each for each, count in counts.items() if 2 * count > len(contexts)]
    return common if len(common) >= SHARED else []


def _options(context: click.Context, listed: dict[str, list[Row]]) -> Iterator[str]:
    """Yield the options of a command. `listed` has those that have a row already, by their heading."""
    own, links = _rows(context), []
    for heading, theirs in listed.items():
        if len(shared := [each for each in theirs if each in own]) >= SHARED:
            own = [each for each in own if each not in shared]
            which = "the options" if shared == theirs else ", ".join(each[0] for each in shared) + ","
            links.append(f"It takes {which} listed under [{heading}](#{markdown.anchor(heading)}).")
    if _have_variables(context):
        links.append(_variables(context))
    listed[context.command_path] = own
    yield from _tables(context, own)
    yield markdown.paragraph(" ".join(links))


def _contexts(page: str) -> list[click.Context]:
    program, path = PROGRAMS[page]
    group = pkgutil.resolve_name(path)  # click caches a command's help option from the first context that it sees
    return list(commands(click.Context(group, info_name=program, **group.context_settings)))


def blocks() -> Iterator[str]:
    """Yield the page that lists the programs, and the rules that hold for all of them."""
    yield markdown.paragraph(INTRODUCTION)
    yield "\n".join(f"- [`{program}`]({page}.md)" for page, (program, _) in PROGRAMS.items())
    for title, rule in RULES.items():
        yield from (f"## {title}", markdown.paragraph(rule))


def blocks_of_program(page: str) -> Iterator[str]:
    contexts = _contexts(page)
    heading, common = "Common options", _common(contexts)
    listed = {heading: common}
    for context in contexts:
        command, name = context.command, context.command_path
        if context.parent:
            yield f"## {name}"
        if not isinstance(command, click.Group):
            yield markdown.block(" ".join([name, *command.collect_usage_pieces(context)]))
        yield from _help(sources.required(command.help, name, "a help text"))
        yield from _options(context, listed)
        yield from _help(command.epilog or "")
        if not context.parent:
            yield "[Commands and flags](flags.md) has the rules for chart values, variables and durations."
            if common:
                example = next(each for each in contexts if set(common) <= set(_rows(each)))
                yield from (f"## {heading}", *_tables(example, common))
