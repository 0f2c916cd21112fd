"""The writers of f5088670, loaded with the code of the checkout in which this runs.

The release serves the former paths of its own modules. Those of its test helpers are supplied here.
"""

import asyncio
import importlib.util
import inspect
import sys
from collections.abc import Callable
from importlib import metadata
from pathlib import Path
from types import ModuleType, SimpleNamespace

sys.path.insert(0, str(Path.cwd()))  # the release, with its tests

from tests import support
from tests.manual import registries

for package in ("scheduler", "dra_driver", "simulator", "muster_gateway", "tests"):
    assert Path(importlib.import_module(package).__file__).parents[1] == Path.cwd(), f"{package} is of another checkout"
assert metadata.version("muster-scheduler") == "0.2.0", "run this in the environment of the release"

sys.modules["tests.kube"] = sys.modules["tests.kube.days"] = support
sys.modules["tests.kube.metrics"] = SimpleNamespace(test_docs=registries)


def earlier(name: str) -> ModuleType:
    """Load a writer of f5088670, as the checkout has it."""
    spec = importlib.util.spec_from_file_location(name, Path.cwd() / f"tests/released/f5088670/{name}.py")
    sys.modules[name] = module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def main(parts: dict[str, tuple[Callable[[Path], object], str]]) -> None:
    """Write the parts that the command line names, or all, each into its subfolder."""
    for chosen in sys.argv[2:] or parts:
        write, folder = parts[chosen]
        if inspect.iscoroutine(started := write(Path(sys.argv[1], folder))):
            asyncio.run(started)
