"""The command `console`."""

from typing import Any

import click

from scheduler.common import lazy_imports
from scheduler.kubectl.commands import calls

with lazy_imports.deferred():
    import asyncio
    import webbrowser


@click.command(cls=calls.ConnectedCommand)
@click.option(
    "--port", type=click.IntRange(0, 65535), default=0, help="Local port to listen on. Defaults to any free port."
)
@click.option("--no-browser", is_flag=True, help="Print the URL without opening a browser.")
@calls.observer_option
@calls.common
def console(port: int, no_browser: bool, observer: str, **values: Any) -> None:
    """Open the web console in a browser.

    The console shows all devices and the pending gangs, as far as your RBAC permissions allow. Press Ctrl-C to stop.
    """
    from scheduler.kubectl import consoles

    call = calls.Call(values)

    def ready(address: str) -> None:
        click.echo(address)
        if not no_browser:
            webbrowser.open(address)

    asyncio.run(consoles.serve(call.where, port, ready, observer))
