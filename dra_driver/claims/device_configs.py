"""Decodes a claim's opaque configurations with `sharing_configs`, and reports invalid ones as errors of the claim."""

import contextlib
from collections.abc import Iterator, Sequence

from dra_driver.claims import allocated_claims
from scheduler.inputs.objects import sharing_configs


class OpaqueError(allocated_claims.ClaimError):
    """A configuration is malformed or does not fit its device; the message names the field."""


@contextlib.contextmanager
def checked() -> Iterator[None]:
    """Raise `OpaqueError` for a broken rule."""
    try:
        yield
    except sharing_configs.ConfigError as error:
        raise OpaqueError(str(error)) from error


def decode(opaque: allocated_claims.Opaque) -> sharing_configs.Config:
    """Decode one configuration; raises `OpaqueError`."""
    with checked():
        return sharing_configs.decode_config(opaque.parameters, opaque.place)


def effective(
    result: allocated_claims.Result,
    decoded: Sequence[tuple[allocated_claims.Opaque, sharing_configs.Config]],
    kind: sharing_configs.Kind | tuple[sharing_configs.Kind, ...],
) -> sharing_configs.Config | None:
    """Return the configuration that holds for a device which takes one kind or several; raises `OpaqueError`."""
    given = [sharing_configs.ConfigEntry(opaque.place, opaque.requests, config) for opaque, config in decoded]
    with checked():
        return sharing_configs.find_effective_config(
            result.request, result.device, given, kind if isinstance(kind, tuple) else (kind,)
        )
