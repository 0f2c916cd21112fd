"""A request to be authorised, independent of the protocol in which the gateway sent it."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from muster_gateway.principals.principals import Credentials


@dataclass(frozen=True, slots=True)
class GatewayRequest:
    """One request of a client.

    Attributes
    ----------
    path : str
        Without the query, which may hold secrets.
    pool : str
        Namespace and name of the InferencePool that is to serve it. The route names it, or the policy lists the model for it.
    model, tool : str
        From the body; "" where it names none.
    action : str
        ``infer``, ``call-tool``, or what an AuthZEN client names.
    arguments : str
        Of a tool call, as canonical JSON. People see them before they agree to it; only their answer's record has them.
    ambiguous : str
        Why the path or the pool is in doubt, or "". Such a request is denied before any rule is evaluated.
    unread : str
        Why model, tool and action are not known, "" where they are. The first rule whose answer depends on them refuses.
    context : mapping
        What the route says of itself, or the context of an AuthZEN client. Rules read it.
    target, headers, content
        Path with query, headers and body as the client sent them; AuthZEN has no target. Only tickets and refusals use them.
    is_whole, is_too_large : bool
        Of a request that is `unread`: whether `content` is all of its body, and whether it is not because of its size.
    """

    method: str = ""
    host: str = ""
    path: str = ""
    pool: str = ""
    model: str = ""
    tool: str = ""
    action: str = ""
    arguments: str = field(default="", repr=False)
    ambiguous: str = ""
    unread: str = ""
    traceparent: str = ""
    credentials: Credentials = field(default_factory=Credentials, repr=False)
    context: Mapping[str, str] = field(default_factory=dict)
    target: str = field(default="", repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    content: bytes = field(default=b"", repr=False)
    is_whole: bool = False
    is_too_large: bool = False
