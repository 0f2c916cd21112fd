"""Read request bodies with size and time limits, because clients are untrusted."""

import asyncio

from starlette.exceptions import HTTPException
from starlette.requests import Request

from scheduler.common.http import extender_messages

BODY_S = 10.0
"""The timeout for receiving a body, so that slow clients cannot tie up connections."""


async def read(request: Request, limit: int) -> bytearray:
    """Read a body, but never more than is allowed.

    Raises
    ------
    BadRequest
        The body is announced to be, or becomes, larger than `limit` bytes.
    HTTPException
        It is not whole after `BODY_S`; the connection is closed.
    """
    announced = request.headers.get("content-length", "0")
    if not announced.isdecimal() or len(announced) > 12 or int(announced) > limit:
        raise extender_messages.BadRequest(f"body of {announced[:20]} bytes is larger than {limit}")
    body = bytearray()
    try:
        async with asyncio.timeout(BODY_S):
            async for chunk in request.stream():
                body += chunk
                if len(body) > limit:
                    raise extender_messages.BadRequest(f"body is larger than {limit} bytes")
    except TimeoutError:
        raise HTTPException(408, f"body is still incomplete after {BODY_S:g} s", {"Connection": "close"}) from None
    return body
