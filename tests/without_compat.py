"""A pytest plugin that loads Muster's modules as its own programs do: without the wrappers that accept former names.

Pass it as ``-p tests.without_compat``, so that it is loaded before any of those modules. tests/released needs the
wrappers, so it is left out and runs in a process of its own.
"""

from pathlib import Path

from scheduler.compat import hook

hook.is_own_program = lambda: True


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    return collection_path == Path(__file__).with_name("released") or None
