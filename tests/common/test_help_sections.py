"""`--help` shows the few options that most people need first, and timers and research options last."""

import pkgutil
import re

import click
import pytest

from scheduler.common import help_sections
from tools.manual import flags

FEW = 10
"""The most options that a command may show under its first heading, apart from `--help`."""

CONTEXTS = {
    context.command_path: context
    for program, path in flags.PROGRAMS.values()
    for group in [pkgutil.resolve_name(path)]
    for context in flags.commands(click.Context(group, info_name=program, **group.context_settings))
}

every_command = pytest.mark.parametrize("path", CONTEXTS)


def printed_flags(path):
    """Return the first long flag of each option that `--help` prints, by heading."""
    sections = re.findall(r"^(\S.*):\n((?: .*\n)+)", CONTEXTS[path].get_help() + "\n", re.M)
    found = {heading: re.findall(r"^  (?:-\w, )?(--[\w-]+)", text, re.M) for heading, text in sections}
    return {heading: names for heading, names in found.items() if names}


@every_command
def test_a_few_options_come_first_and_include_the_required_ones(path):
    heading, first = next(iter(printed_flags(path).items()))
    assert heading == help_sections.MAIN
    assert len(set(first) - {"--help"}) <= FEW, "name the less common options in the command's `sections`"
    options = [each for each in CONTEXTS[path].command.params if isinstance(each, click.Option)]
    assert all(set(each.opts) & set(first) for each in options if each.required)


@every_command
def test_every_option_is_printed_once(path):
    printed = [name for names in printed_flags(path).values() for name in names]
    options = CONTEXTS[path].command.get_params(CONTEXTS[path])
    visible = [each for each in options if isinstance(each, click.Option) and not each.hidden]
    assert [sum(map(printed.count, each.opts)) for each in visible] == [1] * len(printed)


@every_command
def test_timers_and_research_options_come_last(path):
    printed = printed_flags(path)
    last = [heading for heading in (help_sections.TIMERS, help_sections.RESEARCH) if heading in printed]
    assert list(printed)[len(printed) - len(last) :] == last
    timers = {name for names in printed.values() for name in names if name.endswith("-s")}
    assert timers <= set(printed.get(help_sections.TIMERS, ()))


def test_sections_name_only_flags_that_exist():
    unused = {}
    for path, context in CONTEXTS.items():
        program = path.split()[0]
        unused.setdefault(program, set()).update(" ".join(getattr(context.command, "sections", {}).values()).split())
    for path, context in CONTEXTS.items():
        unused[path.split()[0]] -= {flag for option in context.command.params for flag in option.opts}
    assert not any(unused.values()), unused


@pytest.mark.parametrize(
    ("path", "flag", "heading"),
    [
        ("muster-scheduler run", "--preempt", help_sections.MAIN),
        ("muster-dra-driver run", "--mig-on-demand", help_sections.MAIN),
        ("muster-dra-driver health", "--simulate", help_sections.RESEARCH),
        ("muster-gateway run", "--policy", help_sections.MAIN),
        ("muster-sim plan", "--goal", help_sections.MAIN),
        ("muster-sim replay", "--backend", help_sections.RESEARCH),
        ("kubectl muster queue", "--server", "Connection"),
    ],
)
def test_an_option_is_under_its_heading(path, flag, heading):
    assert flag in printed_flags(path)[heading]


def test_a_group_lists_its_commands_after_its_options():
    assert re.search(r"\nTimers:\n.*\nCommands:\n  clear ", CONTEXTS["muster-dra-driver health"].get_help(), re.S)
