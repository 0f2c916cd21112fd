"""The bundle of a trust domain from a SPIFFE Workload API, updated each time that the API rotates it."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable
from typing import Any

from cryptography import x509

from muster_gateway.principals import key_sets

QUIET_S = 60.0
"""An open stream on which nothing comes confirms the last bundle this often."""


async def follow(address: str, trust_domain: str) -> AsyncIterator[key_sets.JwkSet]:
    """Yield the bundle when it comes, when it changes, and every `QUIET_S` while the streams are open.

    It is empty where the API has none for the trust domain: each message is all that the API knows, so a bundle that is not in
    it any more is withdrawn.

    Raises
    ------
    OSError
        The API can't be reached or has ended a stream.
    """
    # The library brings gRPC, which only those pay for who use it.
    from spiffe import TrustDomain, WorkloadApiClient
    from spiffe.errors import PySpiffeError

    loop = asyncio.get_running_loop()
    messages: asyncio.Queue[Any] = asyncio.Queue()

    def put(message: object) -> None:
        with contextlib.suppress(RuntimeError):  # the loop has ended before the thread of the stream
            loop.call_soon_threadsafe(messages.put_nowait, message)

    domain = TrustDomain(trust_domain)
    parts: dict[str, Any] = {}
    with contextlib.ExitStack() as ended:
        try:
            api = ended.enter_context(await asyncio.to_thread(WorkloadApiClient, address))
        except PySpiffeError as error:
            raise OSError(str(error)) from error
        for stream in (api.stream_x509_contexts, api.stream_jwt_bundles):
            ended.callback(stream(put, put, retry_connect=False).cancel)
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(QUIET_S):
                    message = await messages.get()
                if isinstance(message, Exception):
                    raise OSError(str(message))
                if hasattr(message, "x509_bundle_set"):
                    certificates = message.x509_bundle_set.get_bundle_for_trust_domain(domain)
                    parts["roots"] = _roots(certificates.x509_authorities) if certificates else []
                else:
                    tokens = message.get_bundle_for_trust_domain(domain)
                    keys = tokens.jwt_authorities.items() if tokens else ()
                    parts["tokens"] = [key_sets.public_key(key, key_id, "jwt-svid") for key_id, key in keys]
            if len(parts) == 2:
                yield [*parts["tokens"], *parts["roots"]]


def _roots(certificates: Iterable[x509.Certificate]) -> list[dict[str, Any]]:
    """Return roots in an order that is always the same, since the library keeps them in a set."""
    return sorted(map(key_sets.root, certificates), key=lambda entry: str(entry["x5c"]))
