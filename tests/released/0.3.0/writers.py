"""The writers of 0.2.0, loaded with the code of the checkout in which this runs.

They import this module in place of their own `writers`. It supplies the former names of the release's test helpers.
"""

import importlib.util
import sys
from importlib import metadata
from pathlib import Path
from types import ModuleType
from unittest import mock

sys.path.insert(0, str(Path.cwd()))  # the release, with its tests

from tests import support
from tests.support import episodes, mock_clusters

assert metadata.version("muster-scheduler") == "0.3.0", "run this in the environment of the release"

support.days, support.towns = episodes, mock_clusters
episodes.Day, episodes.lived_in = episodes.Episode, episodes.running_cluster


def previous(name: str) -> ModuleType:
    """Load a writer of 0.2.0, as the checkout has it."""
    spec = importlib.util.spec_from_file_location(f"previous_{name}", Path.cwd() / f"tests/released/0.2.0/{name}.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


with mock.patch.object(metadata, "version", return_value="0.2.0"):  # only for that module's own check of the version
    loader = previous("writers")
earlier, main = loader.earlier, loader.main
