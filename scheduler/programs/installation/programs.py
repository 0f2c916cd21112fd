"""Console script entry points. If a dependency is missing, each names the pip extra to install."""

import atexit
import gc
import importlib
import io
import sys

OWN = ("scheduler", "dra_driver", "simulator", "muster_gateway")

YOUNG_OBJECTS = 500_000
"""New objects between two garbage collections of the simulator. Its imports create fewer."""


def simulator() -> int | None:
    """Run ``muster-sim``."""
    # Imports and replays create hardly any cycles, and the objects that are left at the exit need not be examined.
    gc.set_threshold(YOUNG_OBJECTS)
    atexit.register(gc.freeze)
    return _run("muster-sim", "simulator.cli", "sim")


def driver() -> int | None:
    """Run ``muster-dra-driver``."""
    return _run("muster-dra-driver", "dra_driver.cli", "driver")


def service() -> int | None:
    """Run ``muster-scheduler``."""
    return _run("muster-scheduler", "scheduler.programs.service.cli", "scheduler")


def gateway() -> int | None:
    """Run ``muster-gateway``."""
    return _run("muster-gateway", "muster_gateway.cli", "gateway")


def plugin() -> int | None:
    """Run ``kubectl-muster``."""
    return _run("kubectl-muster", "scheduler.kubectl.cli", "kubectl")


def completion() -> int | None:
    """Run ``kubectl_complete-muster``."""
    return _run("kubectl_complete-muster", "scheduler.kubectl.completion", "kubectl")


def _run(program: str, module: str, extra: str) -> int | None:
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8")  # like kubectl, regardless of the locale
    try:  # covers `main` too, because commands import lazily
        result: int | None = importlib.import_module(module).main()
    except ModuleNotFoundError as error:
        if error.name is None or error.name.partition(".")[0] in OWN:
            raise
        print(
            f"{program}: the package {error.name.partition('.')[0]} is not installed; "
            f"in a clone of Muster, run: pip install '.[{extra}]', or pipx install --python 3.14 --force '.[{extra}]'",
            file=sys.stderr,
        )
        return 3
    return result
