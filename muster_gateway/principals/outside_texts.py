"""Fetches a key source once: a file, a ConfigMap's value, the API server's keys, or a URL."""

import asyncio
import contextlib
import json
import ssl
from dataclasses import dataclass
from pathlib import Path

import aiohttp

from muster_gateway.principals.trust_documents import KeySource
from scheduler.common.apiserver import client

FILE_S, CONFIG_MAP_S, ADDRESS_S = 2.0, 30.0, 60.0
"""How often a source is read again."""

REQUESTED_S = 5.0
"""The least time between two reads for an unknown key ID, which any client can cause."""

ANSWER_S = 10.0
LARGEST = 4 << 20


@dataclass(frozen=True, slots=True)
class Outside:
    """The clients with which key sources are fetched; `api` is None without an API server."""

    api: client.Client | None
    session: aiohttp.ClientSession


async def read(source: KeySource, outside: Outside) -> tuple[bytes, float]:
    """Return what a source says, and after how many seconds it should be read again.

    Raises
    ------
    OSError, ValueError, aiohttp.ClientError, errors.ApiError
    """
    if source.file:
        return await asyncio.to_thread(Path(source.file).read_bytes), FILE_S
    if source.url:
        return await _fetched(source, outside.session), ADDRESS_S
    if outside.api is None:
        raise ValueError("there is no API server to ask")
    if source.api_server:
        return await _own_keys(outside.api, outside.session), ADDRESS_S
    namespace, name, key = source.config_map.split("/")
    content = await outside.api.get(f"/api/v1/namespaces/{namespace}/configmaps/{name}")
    if key not in content.get("data", {}):
        raise ValueError(f"ConfigMap {namespace}/{name} has no key {key}")
    return content["data"][key].encode(), CONFIG_MAP_S


async def _fetched(source: KeySource, session: aiohttp.ClientSession) -> bytes:
    """Fetch from the address of the policy, or from where an OpenID configuration at that address says."""
    authorities: ssl.SSLContext | bool = True
    if source.ca_file:
        authorities = ssl.create_default_context(cafile=source.ca_file)
        authorities.verify_flags &= (
            ~ssl.VERIFY_X509_STRICT
        )  # Python 3.13 refuses what many authorities of companies sign
    content = await _content(session.get(source.url, ssl=authorities, allow_redirects=False))
    if address := _key_address(content):
        content = await _content(session.get(address, ssl=authorities, allow_redirects=False))
    return content


async def _own_keys(api: client.Client, session: aiohttp.ClientSession) -> bytes:
    """Fetch the keys by which an API server signs tokens; it gives them as this type alone, which its clients do not ask for."""
    access = await api.access.current()
    headers = dict(access.acting) | {"Accept": "application/jwk-set+json"}
    if key := await access.credentials.header():
        headers["Authorization"] = key
    return await _content(
        session.get(
            f"{access.server}/openid/v1/jwks",
            headers=headers,
            ssl=access.tls(),
            server_hostname=access.server_name or None,
            proxy=access.proxy_url(),
            allow_redirects=False,
        )
    )


def _key_address(content: bytes) -> str:
    """Return where an OpenID configuration says that the keys are; "" if the content is none."""
    configuration = json.loads(content) if b'"jwks_uri"' in content else {}
    address = configuration.get("jwks_uri", "") if isinstance(configuration, dict) else ""
    if address and not str(address).startswith("https://"):
        raise ValueError("the OpenID configuration has keys at an address that is not https")
    return str(address)


async def _content(request: contextlib.AbstractAsyncContextManager[aiohttp.ClientResponse]) -> bytes:
    async with asyncio.timeout(ANSWER_S), request as response:
        if response.status != 200:
            raise ValueError(f"{response.url} answers with HTTP {response.status}")
        content = bytearray()
        async for part in response.content.iter_any():
            content += part
            if len(content) > LARGEST:
                raise ValueError(f"{response.url} answers with more than {LARGEST >> 20} MiB")
    return bytes(content)
