"""Divides the options of a command's ``--help`` into sections, so that those which most people need come first."""

from collections.abc import Mapping
from typing import ClassVar

import click

MAIN = "Options"
TIMERS = "Timers"
RESEARCH = "Research and testing"


class Command(click.Command):
    """Base class for a click command with many options.

    Attributes
    ----------
    sections : mapping of str to str
        For each heading, the flags that are listed under it, separated by spaces. Options that no section names come
        first, under `MAIN`. Several commands can share the sections, because flags that a command lacks are skipped.
    """

    sections: ClassVar[Mapping[str, str]] = {}

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write each section under its heading."""
        for heading, options in options_by_heading(ctx).items():
            with formatter.section(heading):
                formatter.write_dl([record for option in options if (record := option.get_help_record(ctx))])


class Group(click.Group, Command):
    """Base class for a click group that has many options of its own. Its commands are listed after the sections."""


def options_by_heading(context: click.Context) -> dict[str, list[click.Option]]:
    """Return the visible options of any command in the order of its ``--help``, without empty sections."""
    command = context.command
    visible = [each for each in command.get_params(context) if isinstance(each, click.Option) and not each.hidden]
    by_flag = {flag: option for option in visible for flag in option.opts}
    sections = command.sections if isinstance(command, Command) else {}
    named = {heading: [by_flag[f] for f in flags.split() if f in by_flag] for heading, flags in sections.items()}
    main = [option for option in visible if not any(option in options for options in named.values())]
    return {heading: options for heading, options in {MAIN: main, **named}.items() if options}
