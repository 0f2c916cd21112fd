"""What a request's body asks for: the model of an inference call, the tool of an MCP call.

Rules decide by what is read here, and the server acts on what it reads itself. So a body that another parser could read in
another way is refused, not interpreted.
"""

import dataclasses
import json
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from muster_gateway.authorisation import forms

KEYS = ("model", "method", "params", "jsonrpc")
CALL_KEYS = ("name", "arguments")
MESSAGE_KEYS = frozenset(("jsonrpc", "id", "method", "params", "result", "error"))
"""All members of a JSON-RPC message. A body with others may be a request to another kind of server too."""

OWN_ACTIONS = ("infer", "call-tool")
CHARSET = re.compile(r"""charset\W*([^;,"' ]*)""")
CHARSETS = frozenset(("utf-8", "utf8", "us-ascii"))
FORM_CHARSETS = CHARSETS | {"iso-8859-1"}
"""Only ASCII is read of a form in parts, and it is the same in all of these."""


@dataclass(frozen=True, slots=True)
class Body:
    """The model, tool and action that were read from a request's body.

    Attributes
    ----------
    ambiguous : str
        Why it can't be relied on, "" where it can.
    is_whole : bool
        Of an ambiguous body: nothing more of it can follow, so an approver can still be shown all of it.
    """

    model: str = ""
    tool: str = ""
    action: str = ""
    arguments: str = ""
    ambiguous: str = ""
    is_whole: bool = False


EMPTY = Body()
NOT_READ = Body()
"""Stands for a body that the policy does not need."""

LONGEST = 32 << 20
"""Bytes of a body that Muster reads. Clients of audio routes send up to 25 MB."""

LEAST_SHOWN = 1024
"""A gateway that shows less of a body would cut nearly every question to a model."""

PARTIAL, LENGTH = "x-envoy-auth-partial-body", "content-length"
WRITING = ("POST", "PUT", "PATCH")

UNKNOWN = "so its model or tool is not known"
CUT = Body(
    ambiguous=(
        f"the body is longer than what the gateway forwards, {UNKNOWN}; raise with_request_body.max_request_bytes of "
        "Envoy's ext_authz, or write a rule before this one that needs no body"
    )
)
TOO_LONG = Body(ambiguous=f"the body is longer than {LONGEST >> 20} MiB, {UNKNOWN}")
UNSEEN = Body(
    ambiguous=(
        f"the gateway does not forward the body, {UNKNOWN}; set with_request_body of Envoy's ext_authz and leave "
        "disable_request_body_buffering out, or send content-length: 0 if there is none"
    )
)
UPGRADED = Body(
    ambiguous=(
        "the gateway does not forward what is sent on an upgraded connection (WebSocket), so its model or tool is "
        "not known; write a rule before this one that needs no body"
    )
)
BLANK = Body(ambiguous=f"the body that the gateway forwards is blank, {UNKNOWN}")


def handed_over(content: bytes, method: str, headers: Mapping[str, str]) -> Body:
    """Read what the gateway hands over of a request's body.

    Envoy waits for the end of a body, or until its buffer is full, and then says whether the body is cut. It hands over
    nothing of an upgraded connection, and nothing where a route says so. Where it says nothing, the request may have a body
    for the server: HTTP/2 has no length if the client does not know it.
    """
    if headers.get("upgrade") or method == "CONNECT":
        return UPGRADED
    partial, length = headers.get(PARTIAL), headers.get(LENGTH)
    if not content and partial is None:
        if headers.get("transfer-encoding") or (length or ("" if method in WRITING else "0")) != "0":
            return UNSEEN
        return EMPTY
    is_whole = length == str(len(content))
    # Envoy calls a body whole that fills its buffer to the last byte, whatever follows.
    if (partial is not None and "true" in partial) or (length and not is_whole):
        return CUT
    body = _content(content, headers, is_whole)
    has_ended = is_whole or len(content) < LEAST_SHOWN
    return dataclasses.replace(body, is_whole=True) if body.ambiguous and has_ended else body


def _content(content: bytes, headers: Mapping[str, str], is_whole: bool) -> Body:
    kind = headers.get("content-type", "")
    lowered = kind.lower()
    has_parts = content.startswith((b"--", b"\r\n--"))  # which no JSON does
    is_recoded = "charset" in lowered and not {*CHARSET.findall(lowered)} <= (FORM_CHARSETS if has_parts else CHARSETS)
    if content and (is_recoded or headers.get("content-encoding", "identity").lower() != "identity"):
        return Body(ambiguous=f"the body is compressed or not in UTF-8, {UNKNOWN}; send it as plain UTF-8")
    if has_parts:
        return _form(forms.multipart_model, content, kind)
    if "json" in lowered and "form" not in lowered:
        return read(content)
    return _json_or_form(content, lowered, is_whole)


def _form(model: Callable[..., str | None], *arguments: bytes | str) -> Body:
    try:
        named = model(*arguments) or ""
    except forms.FormError as error:
        return Body(ambiguous=f"{error}, {UNKNOWN}")
    return Body(model=named, action="infer" if named else "")


def _json_or_form(content: bytes, kind: str, is_whole: bool) -> Body:
    """Read a body whose type does not say that it is JSON. Many clients call theirs a form, as curl does by itself.

    Parameters
    ----------
    is_whole : bool
        Whether its length proves that there is no more of it. JSON has an end by which that is seen, an encoded form has none.
    """
    body, is_form = read(content), "x-www-form-urlencoded" in kind
    if is_form and not is_whole and len(content) >= LEAST_SHOWN:
        return Body(
            ambiguous=f"the body is declared as a form and may be truncated, {UNKNOWN}; send JSON as application/json"
        )
    if not body.ambiguous:
        if _form(forms.encoded_model, content) != EMPTY:
            return Body(
                ambiguous=f"servers may read the body as JSON or as a form, {UNKNOWN}; send it as application/json"
            )
        return body
    return _form(forms.encoded_model, content) if is_form and forms.BEGIN.match(content) else body


class _Object(dict[str, Any]):
    """A JSON object that knows its keys as they were written."""

    keys_written: list[str]


class _Key:
    """A key that equals no other, so that a decoded object keeps repeated ones."""

    def __init__(self, text: str) -> None:
        self.text = text


_TOP_LEVEL = msgspec.json.Decoder(dict[_Key, msgspec.Raw], dec_hook=lambda kind, text: _Key(text))


def _decoded(body: bytes) -> Any:
    """Decode JSON. Of an object, only the values of `KEYS` are built: a conversation is just checked for its syntax."""
    try:
        members = _TOP_LEVEL.decode(body)
    except ValueError:  # no object, or a dialect that servers in Python accept, with NaN for example
        return json.loads(body, object_pairs_hook=_object)
    if not body.isascii():
        body.decode(errors="surrogatepass")  # msgspec does not validate the strings that it skips
    return _object(
        (key.text, _VALUE.decode(str(value, errors="surrogatepass")) if key.text in KEYS else None)
        for key, value in members.items()
    )


def read(body: bytes) -> Body:
    """Read a whole body that is JSON."""
    if not body:
        return EMPTY
    if not body.strip(b" \t\r\n"):  # more may follow
        return BLANK
    try:
        content = _decoded(body)
    except ValueError, RecursionError:
        return Body(ambiguous=f"the body is not JSON, {UNKNOWN}")
    if isinstance(content, list):
        return Body(ambiguous="the body holds several calls; send them one by one")
    return _named(content) if isinstance(content, _Object) else EMPTY


def _object(pairs: Iterable[tuple[str, Any]]) -> _Object:
    items = list(pairs)
    content = _Object(items)
    content.keys_written = [key for key, _ in items]
    return content


_VALUE = json.JSONDecoder(object_pairs_hook=_object)


def _doubt(content: _Object, keys: tuple[str, ...]) -> str:
    """Return why servers may disagree about a key: some take the first of two, others the last, others any case."""
    written = [key for key in content.keys_written if key.casefold() in keys]
    if len(set(written)) == len(written) and all(key in keys for key in written):
        return ""
    return f"the body has one of the keys {', '.join(keys)} twice, or in another spelling"


def _named(content: _Object) -> Body:
    if doubt := _doubt(content, KEYS):
        return Body(ambiguous=doubt)
    method, model = content.get("method"), content.get("model", "")
    if "jsonrpc" in content or isinstance(method, str):
        if not content.keys() <= MESSAGE_KEYS or method in OWN_ACTIONS or not isinstance(method, str | None):
            return Body(ambiguous=f"the body has the key method or jsonrpc but is not a JSON-RPC message, {UNKNOWN}")
        return _call(method, content.get("params"))
    if not isinstance(model, str):
        return Body(ambiguous="the model is not a string")
    return Body(model=model, action="infer" if model else "")


def _call(method: Any, params: Any) -> Body:
    """Return what a JSON-RPC call of MCP asks for."""
    if method != "tools/call":
        return Body(action=method or "")
    if not isinstance(params, _Object) or not isinstance(params.get("name"), str) or not params["name"]:
        return Body(ambiguous="the call names no tool")
    if doubt := _doubt(params, CALL_KEYS):
        return Body(ambiguous=doubt)
    text = json.dumps(params.get("arguments"), sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return Body(tool=params["name"], action="call-tool", arguments=text)
