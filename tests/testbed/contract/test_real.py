"""The suite against kube-apiserver, of both versions."""

import pytest

from tests.testbed import versions
from tests.testbed.contract.suite.lists import *  # noqa: F403
from tests.testbed.contract.suite.objects import *  # noqa: F403
from tests.testbed.contract.suite.patches import *  # noqa: F403

VERSIONS = [
    pytest.param(each, marks=[pytest.mark.proof] if each == versions.NEWEST else []) for each in versions.ASSUMED
]
pytestmark = pytest.mark.parametrize("control_plane", VERSIONS, indirect=True)
