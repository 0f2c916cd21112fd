"""Objects of the API as JSON has them: what Muster reads, and what it writes."""

from collections.abc import Mapping
from typing import Any

JsonObject = Mapping[str, Any]
"""An object, or a part of one, that is only read: the mirror shares it between all readers."""

JsonDict = dict[str, Any]
"""One that its holder builds or changes before it is written."""
