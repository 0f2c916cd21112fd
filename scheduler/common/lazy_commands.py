"""A click group that imports a command's module only when it is invoked, which keeps `--help` fast."""

import importlib
from collections.abc import Mapping
from typing import ClassVar

import click


class LazyCommands(click.Group):
    """Base class for a click group whose commands are imported on demand.

    Attributes
    ----------
    package : str
        The package that contains the commands' modules.
    modules : mapping of str to (str, str)
        For each command name, the module that defines `command`, and a one-line help text.
    """

    package: ClassVar[str]
    modules: ClassVar[Mapping[str, tuple[str, str]]]

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the command names in declaration order."""
        return list(self.modules)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import the module that holds the command."""
        if cmd_name not in self.modules:
            return None
        module = importlib.import_module(f"{self.package}.{self.modules[cmd_name][0]}")
        command: click.Command = module.command
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands without importing them."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, words) for name, (_, words) in self.modules.items()])
