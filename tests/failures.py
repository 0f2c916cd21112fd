"""Names each failure at once: pytest does so in its summary, which a run that is cut off never prints."""

from dataclasses import dataclass

import pytest

WIDTH = 400


@dataclass(frozen=True, eq=False)
class Announcer:
    """A plugin that writes one line for each failure."""

    config: pytest.Config

    @pytest.hookimpl(trylast=True)  # after the letter of the result
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        terminal = self.config.pluginmanager.get_plugin("terminalreporter")
        if report.failed and terminal is not None:
            crash = getattr(report.longrepr, "reprcrash", None)
            why = (crash.message if crash else report.longreprtext).strip().partition("\n")[0]
            terminal.write(f"\nfailed in {report.when}: {report.nodeid} - {why[:WIDTH]}\n", flush=True)


def pytest_configure(config: pytest.Config) -> None:
    if not hasattr(config, "workerinput"):  # a worker sends its reports to the process that prints
        config.pluginmanager.register(Announcer(config))
