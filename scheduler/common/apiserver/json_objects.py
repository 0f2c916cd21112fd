"""Type aliases for API objects decoded from JSON."""

from collections.abc import Mapping
from typing import Any

JsonObject = Mapping[str, Any]
"""An object, or a part of one, that is only read: the informer store shares it between all readers."""

type JsonDict = dict[str, Any]
"""A mutable object that its owner builds or edits before writing it to the API."""
