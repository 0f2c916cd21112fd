"""The fields that Tenant and Reservation documents have around their spec."""

from typing import Any, Generic, Literal, TypeVar

import pydantic

from scheduler.common import document

Kind = TypeVar("Kind", bound=str)
Name = TypeVar("Name", bound=str)


class _Metadata(pydantic.BaseModel, Generic[Name]):
    """A document's metadata, without the fields that the API server adds."""

    model_config = document.STRICT

    name: Name

    @classmethod
    def model_parametrized_name(cls, params: tuple[Any, ...]) -> str:
        """Keep the type parameters out of the error messages that users read."""
        return cls.__name__


class Envelope(pydantic.BaseModel, Generic[Kind, Name]):
    """A muster.dev document of one kind, whose name has the type `Name`. Subclasses add `spec`."""

    model_config = document.STRICT

    api_version: Literal["muster.dev/v1alpha1"]
    kind: Kind
    metadata: _Metadata[Name]
