"""The writers of 0.3.0, loaded with the code of the checkout in which this runs.

They import this module in place of their own `writers`, so `previous` still loads those of 0.2.0.
"""

import importlib.util
import sys
from importlib import metadata
from pathlib import Path
from types import ModuleType
from unittest import mock

sys.path.insert(0, str(Path.cwd()))  # the release, with its tests

from tests import manual
from tools.manual import registries

assert metadata.version("muster-scheduler") == "0.4.0", "run this in the environment of the release"

manual.registries = registries  # its former place


def of_release(release: str, name: str) -> ModuleType:
    """Load a writer of an earlier release, as the checkout has it."""
    spec = importlib.util.spec_from_file_location(name, Path.cwd() / f"tests/released/{release}/{name}.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


with mock.patch.object(metadata, "version", return_value="0.3.0"):  # only for that module's own check of the version
    loader = of_release("0.3.0", "writers")
previous, earlier, main = loader.previous, loader.earlier, loader.main
