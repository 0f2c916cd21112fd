"""Runs `muster-sim` in the test's process."""

from click.testing import CliRunner

from simulator import cli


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
