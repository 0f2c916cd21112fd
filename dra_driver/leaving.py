"""Forces the process to exit if calls into the hardware hang, because the interpreter would wait for their threads."""

import contextlib
import os
import sys
import traceback
from collections.abc import Iterator

import click
import structlog

from dra_driver import threads

log = structlog.get_logger()


@contextlib.contextmanager
def whatever_hangs() -> Iterator[None]:
    """Leave the process at the end of the block if calls hang, with the error that ended the block printed as without them."""
    try:
        yield
    except BaseException as error:
        if threads.calls_in_progress():
            _leave(_print_error(error))
        raise
    if threads.calls_in_progress():
        _leave(0)


def _print_error(error: BaseException) -> int:
    """Print an error and return the exit code that it stands for."""
    if isinstance(error, click.ClickException):
        error.show()
        return error.exit_code
    traceback.print_exception(error)
    return 1


def _leave(code: int) -> None:
    """End the process below the calls; sockets are closed and records written."""
    log.error("calls into the hardware do not return; the process ends without them", calls=threads.calls_in_progress())
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)
