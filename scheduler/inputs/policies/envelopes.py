"""The fields that Tenant and Reservation documents have around their spec."""

from typing import Any, Literal

import pydantic

from scheduler.common import document


class _Metadata[Name: str](pydantic.BaseModel):
    """A document's metadata, without the fields that the API server adds."""

    model_config = document.STRICT

    name: Name

    @classmethod
    def model_parametrized_name(cls, params: tuple[Any, ...]) -> str:
        """Keep the type parameters out of the error messages that users read."""
        return cls.__name__


class Envelope[Kind: str, Name: str](pydantic.BaseModel):
    """A muster.dev document of one kind, whose name has the type `Name`. Subclasses add `spec`."""

    model_config = document.STRICT

    api_version: Literal["muster.dev/v1alpha1"]
    kind: Kind
    metadata: _Metadata[Name]
