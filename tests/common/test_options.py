"""The options of the two programs come from their settings models, and every option says what it is for."""

import json
import pkgutil
import re

import click
import pytest
from click.testing import CliRunner

import dra_driver.cli
import scheduler.programs.service.cli
from scheduler.common import options
from scheduler.programs.service import config
from tests.support import oversized
from tools.manual import flags

COMMANDS = {"muster-scheduler": scheduler.programs.service.cli.group, "muster-dra-driver": dra_driver.cli.main}


def commands(group, path):
    yield path, group
    if isinstance(group, click.Group):
        context = click.Context(group)
        for name in group.list_commands(context):
            yield from commands(group.get_command(context, name), f"{path} {name}")


@pytest.mark.parametrize(
    ("path", "command"), [pair for name, group in COMMANDS.items() for pair in commands(group, name)]
)
def test_every_command_and_option_has_a_help_text(path, command):
    assert command.get_short_help_str(200), path
    silent = [
        param.name for param in command.params if isinstance(param, click.Option) and not (param.help or "").strip()
    ]
    assert silent == [], path


def echo(tmp_path, text, *args, **env):
    """Return what a command of the scheduler's settings gets from a file, options and variables."""

    @click.command()
    def command(**values):
        click.echo(options.validated(config.Config, values).model_dump_json())

    file = tmp_path / "settings.yaml"
    file.write_bytes(text if isinstance(text, bytes) else text.encode())
    wrapped = options.options(config.Config, command)
    return CliRunner().invoke(wrapped, ["--config", str(file), *args], env=env)


def test_an_option_wins_over_a_variable_and_a_variable_over_the_file(tmp_path):
    text = "port: 1\nhost: from-file\nnamespace: from-file\n"
    result = echo(tmp_path, text, "--host", "option", MUSTER_HOST="variable", MUSTER_NAMESPACE="variable")
    settings = config.Config.model_validate_json(result.output)
    assert (settings.port, settings.host, settings.namespace) == (1, "option", "variable")


def test_a_file_may_be_in_utf_16_and_spell_settings_as_the_flags_do(tmp_path):
    result = echo(tmp_path, "dead-node-after: 30s\r\n".encode("utf-16"))
    assert config.Config.model_validate_json(result.output).dead_node_after == "30s"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("prot: 1", "unknown settings prot"),
        ("1: 1", "unknown settings 1"),
        ("- port", "must be a mapping"),
        ("port", "must be a mapping"),
        ("port: [", "settings.yaml"),
        (b"\xff\x00\xfe", "settings.yaml"),
        ("#" * (options.MAX_FILE + 1), "more than 1048576 bytes"),
        ("port: 70000", "--port: Input should be less than or equal to 65535"),
        ("host: h", None),
    ],
)
def test_a_wrong_file_is_refused_in_a_sentence(tmp_path, text, message):
    result = echo(tmp_path, text)
    assert result.exit_code == (2 if message else 0), result.output
    assert (message or "") in " ".join(result.output.split())
    assert result.exception is None or isinstance(result.exception, SystemExit)


def test_durations_take_units_in_files_options_and_variables(tmp_path):
    result = echo(tmp_path, "max_grace_s: 1h30m\nsync_s: 7", "--patience-s=2d", "--bind-s=1.5", MUSTER_SCALE_UP_S="20m")
    expected = {"max_grace_s": 5400, "sync_s": 7, "patience_s": 172_800, "bind_s": 1.5, "scale_up_s": 1200}
    assert expected.items() <= json.loads(result.output).items()


@pytest.mark.parametrize("value", ["10 minutes", "m", "-5m", "nan", "inf", "2d", ""])
def test_a_wrong_duration_names_its_option(tmp_path, value):
    result = echo(tmp_path, "", f"--bind-s={value}")
    assert result.exit_code == 2 and "--bind-s" in result.output


def options_of(program):
    group = pkgutil.resolve_name(flags.PROGRAMS[program][1])
    return [each for _, command in commands(group, "") for each in command.params if isinstance(each, click.Option)]


@pytest.mark.parametrize("program", flags.PROGRAMS)
def test_every_option_for_seconds_or_minutes_takes_units(program):
    for option in options_of(program):
        if option.opts[0].endswith("-s") or re.search("in (seconds|minutes)", option.help or ""):
            assert option.type("10m") == (10 if option.name == "minutes" else 600), option.opts


def test_the_simulator_takes_the_names_of_the_scheduler():
    live = {options.flag(name).rstrip("-s"): options.flag(name) for name in config.Config.model_fields}
    del live["--reservation"]  # --reservation-s is a timeout, and --reservations a file of bookings
    shared = [
        (live[stem], each.opts) for each in options_of("flags-simulator") if (stem := each.opts[0].rstrip("-s")) in live
    ]
    assert shared and [own for name, own in shared if name not in own] == []


@pytest.mark.parametrize(("text", "problem"), oversized.YAML.values(), ids=oversized.YAML)
def test_a_file_beyond_a_limit_is_refused_before_it_is_loaded(tmp_path, monkeypatch, text, problem):
    monkeypatch.setattr("yaml.load", lambda *_: pytest.fail("the file was loaded"))
    result = echo(tmp_path, text)
    assert result.exit_code == 2 and problem in result.output and "settings.yaml" in result.output


def test_a_file_may_use_aliases(tmp_path):
    result = echo(tmp_path, "host: &name same\nnamespace: *name\n")
    assert config.Config.model_validate_json(result.output).namespace == "same"
