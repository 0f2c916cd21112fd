"""The writers of 0.5.0, loaded with the code of the checkout in which this runs.

They import this module in place of their own `writers`, so `previous` still loads those of 0.2.0.
"""

import runpy
from importlib import metadata
from unittest import mock

assert metadata.version("muster-scheduler") == "0.6.0", "run this in the environment of the release"

with mock.patch.object(metadata, "version", return_value="0.5.0"):  # only for that module's own check of the version
    loader = runpy.run_path("tests/released/0.5.0/writers.py")
of_release, previous, earlier, main = (loader[name] for name in ("of_release", "previous", "earlier", "main"))
