"""The numba decorators and options with which all kernel functions are compiled."""

import atexit
import contextlib
import os
import shutil
import tempfile
from collections.abc import Callable
from typing import Any

import numba
from numba.core import config

from simulator.kernel import linking

njit: Any = numba.njit  # its annotations know no `_nrt`


def _kept(**options: object) -> Callable[[Any], Any]:
    """Return a decorator that compiles a function and keeps the result on disk for other processes and the next run."""

    def compiled(function: Any) -> Any:
        try:
            return njit(cache=True, **options)(function)
        except RuntimeError:  # numba has no folder to write: a read-only root, or an account without a home
            _keep_for_this_run()
        with contextlib.suppress(RuntimeError):
            return njit(cache=True, **options)(function)
        return njit(**options)(function)

    return compiled


def _keep_for_this_run() -> None:
    """Have numba keep compiled functions in a temporary folder, if there can be one; workers read them there."""
    with contextlib.suppress(OSError):
        folder = tempfile.mkdtemp(prefix="muster-sim-")
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
        os.environ["NUMBA_CACHE_DIR"] = folder
        config.reload_config()


outer = _kept(pipeline_class=linking.WholeCompiler, no_cfunc_wrapper=True)
"""For loops that are called from Python and may allocate."""

_INSIDE = {"_nrt": False, "no_cpython_wrapper": True, "no_cfunc_wrapper": True}
"""No reference counting, and nothing by which Python could call the function: that took half of the time of compiling."""


def _part(**options: bool) -> Callable[[Any], Any]:
    """Return a decorator for a function that is kept on disk only within the loops that call it."""
    return lambda function: njit(**_INSIDE, **options, pipeline_class=linking.PartCompiler)(function)


inner = _part()
"""For what the loops call, never Python itself: no reference counting, so nothing may be allocated or kept.

Without it every call counts references of all arrays in the tuples it is given: a run takes three to five times as long.
"""

hot = _part(forceinline=True)
"""Also inlined; only for small functions or those with few callers, as each is compiled into all of its callers."""
