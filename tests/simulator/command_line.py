"""Runs `muster-sim` in the test's process."""

import pytest
from click.testing import CliRunner

from simulator import cli
from simulator.report import plots


@pytest.fixture(autouse=True)
def without_plots(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leaves the plots out of reports in a module that imports it. They take most of the time of a small replay."""
    for name in ("over_time", "distribution", "bars"):
        monkeypatch.setattr(plots, name, lambda *_: "<svg></svg>")


def call(*arguments: object) -> tuple[int, str, str]:
    """Run a command in this process; return exit code, stdout and stderr."""
    code = 0

    def run() -> None:
        nonlocal code
        code = cli.main([str(argument) for argument in arguments])

    runner = CliRunner()
    with runner.isolation() as (out, err, _):
        run()
        return code, out.getvalue().decode(), err.getvalue().decode()
