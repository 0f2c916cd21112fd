"""A plain install has all commands; each names the extra that it needs."""

import os
import subprocess
import sys

import pytest

BLOCKED = """
import importlib.abc, sys
class Absent(importlib.abc.MetaPathFinder):
    def find_spec(self, name, path=None, target=None):
        if name.partition(".")[0] == {package!r}:
            raise ModuleNotFoundError(f"No module named {{name!r}}", name=name)
sys.meta_path.insert(0, Absent())
from scheduler.programs.installation import programs
sys.exit(programs.{function}())
"""

HELP = """
import importlib, sys
import click
def show(command, context):
    command.get_help(context)
    for name in command.list_commands(context) if isinstance(command, click.Group) else ():
        child = command.get_command(context, name)
        show(child, click.Context(child, context, name))
module = importlib.import_module({module!r})
group = getattr(module, "group", module.main)
show(group, click.Context(group))
print(*sys.modules)
"""

HEAVY = {
    *("aiohttp", "asyncio", "cryptography", "grpc", "matplotlib", "networkx", "numba", "numpy", "polars", "rich"),
    *("prometheus_client", "scipy", "starlette", "structlog", "scheduler.core.gang", "scheduler.core.model.requests"),
}

WRITES = """
import sys, types
sys.modules["scheduler.kubectl.cli"] = types.SimpleNamespace(main=lambda: print("gr\\u00f6\\u00dfer"))
from scheduler.programs.installation import programs
sys.exit(programs.plugin())
"""


@pytest.mark.parametrize(
    ("function", "call", "package", "extra"),
    [
        ("simulator", "muster-sim policy list", "rich", "sim"),
        ("gateway", "muster-gateway", "click", "gateway"),
        ("driver", "muster-dra-driver run --node-name=a", "grpc", "driver"),
        ("service", "muster-scheduler run", "starlette", "scheduler"),
        ("plugin", "kubectl-muster", "click", "kubectl"),
    ],
)
def test_a_command_without_its_extra_reports_which_one_to_install(function, call, package, extra):
    program, *arguments = call.split()
    text = BLOCKED.format(package=package, function=function)
    done = subprocess.run([sys.executable, "-c", text, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 3
    assert done.stderr == (
        f"{program}: the package {package} is not installed; "
        f"in a clone of Muster, run: pip install '.[{extra}]', or pipx install --python 3.14 --force '.[{extra}]'\n"
    )


@pytest.mark.parametrize(
    "package", ["scheduler.programs.service", "scheduler.kubectl", "dra_driver", "muster_gateway", "simulator"]
)
def test_the_help_of_every_command_loads_nothing_heavy(package):
    text = HELP.format(module=f"{package}.cli")
    loaded = subprocess.run([sys.executable, "-c", text], stdout=subprocess.PIPE, text=True, check=True).stdout.split()
    assert not HEAVY.intersection(loaded), (
        "import it under lazy_imports.deferred(); python -X importtime shows who does"
    )


def test_the_live_scheduler_starts_without_graphs_and_linear_programmes():
    text = "import sys, scheduler.programs.service.app; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", text], stdout=subprocess.PIPE, text=True, check=True).stdout.split()
    assert not {"networkx", "scipy"}.intersection(loaded)


def test_names_are_written_whatever_the_locale():
    environment = os.environ | {"PYTHONIOENCODING": "ascii"}
    done = subprocess.run([sys.executable, "-c", WRITES], capture_output=True, env=environment, check=False)
    assert (done.returncode, done.stdout.decode()) == (0, "größer\n"), done.stderr.decode()
