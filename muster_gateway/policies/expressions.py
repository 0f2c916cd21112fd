"""CEL expressions of rules.

Every name that a rule may read is declared, with its type. So a misspelt one is found when the policy is read, not when the
first request comes.
"""

from collections.abc import Callable, Container, Mapping
from typing import Any

from cel_expr_python import cel
from cel_expr_python.ext import ext_optional, ext_strings
from google.protobuf import any_pb2

from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Principal
from muster_gateway.protocols.cel import cel_pb2

TEXT, TEXTS = cel.Type.STRING, cel.Type.List(cel.Type.STRING)

PRINCIPAL: Mapping[str, tuple[cel.Type, Callable[[Principal], Any]]] = {
    "principal.id": (TEXT, lambda principal: principal.id),
    "principal.kind": (TEXT, lambda principal: principal.kind),
    "principal.evidence": (TEXT, lambda principal: principal.evidence),
    "principal.actors": (TEXTS, lambda principal: list(principal.actors)),
    "principal.claims": (cel.Type.Map(TEXT, cel.Type.DYN), lambda principal: dict(principal.claims)),
}
REQUEST: Mapping[str, tuple[cel.Type, Callable[[GatewayRequest], Any]]] = {
    "request.method": (TEXT, lambda request: request.method),
    "request.host": (TEXT, lambda request: request.host),
    "request.path": (TEXT, lambda request: request.path),
    "request.pool": (TEXT, lambda request: request.pool),
    "request.model": (TEXT, lambda request: request.model),
    "request.tool": (TEXT, lambda request: request.tool),
    "request.action": (TEXT, lambda request: request.action),
    "request.context": (cel.Type.Map(TEXT, TEXT), lambda request: dict(request.context)),
}
TENANT = "principal.tenant"
OF_BODY = frozenset({"request.model", "request.tool", "request.action"})


def _environment(without: Container[str] = ()) -> cel.Env:
    kinds = {TENANT: TEXT, **{name: kind for name, (kind, _) in (*PRINCIPAL.items(), *REQUEST.items())}}
    declared = {name: kind for name, kind in kinds.items() if name not in without}
    return cel.NewEnv(variables=declared, extensions=[ext_strings.ExtStrings(), ext_optional.ExtOptional()])


ENVIRONMENT = _environment()
_BODILESS, _NOBODY = _environment(OF_BODY), _environment({TENANT, *PRINCIPAL})


def _compiles(text: str, environment: cel.Env) -> bool:
    """Return whether an expression needs no other names; CEL can write one in several ways, so its text is not searched."""
    try:
        environment.compile(text)
    except RuntimeError:
        return False
    return True


def is_pattern(text: str) -> bool:
    """Return whether ``matches`` accepts a regular expression; the library finds out only when it evaluates."""
    tried = ENVIRONMENT.compile('"".matches(request.path)').eval(ENVIRONMENT.Activation({"request.path": text}))
    return bool(tried.type() == cel.Type.BOOL)


class ExpressionError(ValueError):
    """An expression that can't be compiled, or has no answer for this request."""


class Expression:
    """A compiled condition.

    Attributes
    ----------
    reads_body, reads_principal : bool
        Whether it reads what only the body of a request says, and who asks.
    """

    def __init__(self, text: str) -> None:
        """Compile an expression.

        Raises
        ------
        ExpressionError
        """
        try:
            self._compiled = ENVIRONMENT.compile(text)
        except RuntimeError as error:
            raise ExpressionError(_sentence(str(error))) from None
        if self._compiled.return_type() not in (cel.Type.BOOL, cel.Type.DYN):
            raise ExpressionError(f"is a {self._compiled.return_type().name().lower()}, not true or false")
        self.reads_body, self.reads_principal = (not _compiles(text, without) for without in (_BODILESS, _NOBODY))

    def tree(self) -> cel_pb2.Expr:
        """Return the syntax tree."""
        return cel_pb2.CheckedExpr.FromString(any_pb2.Any.FromString(self._compiled.serialize()).value).expr

    def holds(self, facts: cel.Activation) -> bool:
        """Return whether the condition is true.

        Raises
        ------
        ExpressionError
            It reads a claim that is not there, say. The caller must not take that for false: the rule may be one that denies.
        """
        try:
            value = self._compiled.eval(facts)
        except RuntimeError as error:  # the budget of iterations
            raise ExpressionError(_sentence(str(error))) from None
        if value.type() != cel.Type.BOOL:
            text = str(value.value()) if value.type() == cel.Type.ERROR else f"is a {value.type().name().lower()}"
            raise ExpressionError(_sentence(text))
        return bool(value.value())


def facts(principal: Principal, tenant: str, request: GatewayRequest) -> cel.Activation:
    """Return what expressions read, to be shared by all rules.

    What an unread body says is left out. An expression then has an answer only if it is the same for every body: CEL lets
    ``a && b`` be false if one of the two is, even if the other has no value.
    """
    values = {name: read(principal) for name, (_, read) in PRINCIPAL.items()}
    unknown = {"request.model"} if request.action == "infer" else OF_BODY  # a question to a model calls no tool
    values |= {name: read(request) for name, (_, read) in REQUEST.items() if not (request.unread and name in unknown)}
    values[TENANT] = tenant
    return ENVIRONMENT.Activation(values)


def _sentence(text: str) -> str:
    """Return the first line of the library's message without its codes."""
    first = text.partition("\n")[0]
    for prefix in ("INVALID_ARGUMENT: ", "NOT_FOUND: ", "INTERNAL: ", "ERROR: ", "<input>:"):
        first = first.removeprefix(prefix)
    return first.replace(" (in container '')", "").removesuffix(" [INTERNAL]")
