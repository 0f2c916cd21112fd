"""``GatewayPolicy``: whom the gateway trusts, and who may use what."""

from typing import Annotated, Literal

import pydantic
from pydantic import alias_generators

from muster_gateway.principals import trust_documents
from scheduler.common import bad_input, document

Name = Annotated[str, pydantic.Field(pattern=r"^[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?$")]
PoolName = Annotated[
    str, pydantic.Field(pattern=r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?/[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$")
]
ObjectiveName = Annotated[str, pydantic.Field(pattern=r"^([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?)?$")]
Expression = Annotated[str, pydantic.Field(min_length=1, max_length=4096)]
Seconds = Annotated[float, pydantic.Field(ge=0, le=31_536_000)]
Amount = Annotated[float, pydantic.Field(gt=0, le=1e12)]
Tokens = Annotated[int, pydantic.Field(gt=0, le=10**15)]

EVERYBODY = "*"


class PolicyError(bad_input.BadInput):
    """Input that is no valid GatewayPolicy."""


class _Frozen(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(
        frozen=True, extra="forbid", alias_generator=alias_generators.to_camel, populate_by_name=True
    )


class Budget(_Frozen):
    """GPU-hours and tokens that a tenant may use in a period; it is used up when either is."""

    gpu_hours: Amount | None = None
    tokens: Tokens | None = None
    period: Literal["day", "week", "month"] = "month"
    over: Literal["warn", "refuse"] = "warn"

    @pydantic.model_validator(mode="after")
    def _has_amount(self) -> Budget:
        if self.gpu_hours is None and self.tokens is None:
            raise ValueError("give gpuHours, tokens or both")
        return self


class Tenant(_Frozen):
    """A tenant and its members.

    Attributes
    ----------
    principals : list of str
        Identities; ``*`` stands for one segment, ``**`` for any number.
    groups : list of str
        Members of any of these groups belong to it.
    claims : dict of str to str
        So do principals that have all of these claims.
    issuer : str
        Only this issuer's groups and claims count; "" for any.
    """

    name: Name
    principals: list[str] = []
    budget: Budget | None = None
    groups: list[str] = []
    claims: dict[str, Annotated[str, pydantic.Field(min_length=1)]] = {}
    issuer: str = ""
    tokens_per_minute: Tokens | None = None

    @property
    def limits_tokens(self) -> bool:
        """Return whether a limit or a budget depends on counted tokens."""
        return bool(self.tokens_per_minute or (self.budget and self.budget.tokens))


class Rate(_Frozen):
    """Requests in a time; `burst` may come at once, by default as many as in the time."""

    requests: Amount
    per_s: Annotated[float, pydantic.Field(gt=0, le=86_400)] = 1.0
    burst: Amount | None = None
    each: Literal["principal", "tenant", "rule"] = "principal"


class Approval(_Frozen):
    """Makes a rule require a person's approval, which holds for the same request of the same principal."""

    valid_s: Seconds = 3600.0
    uses: Annotated[int, pydantic.Field(ge=1, le=1_000_000)] = 1
    ignore_headers: list[Annotated[str, pydantic.AfterValidator(str.lower)]] = pydantic.Field(
        [], description="Headers that differ between attempts and have no effect"
    )


class Rule(_Frozen):
    """Who may do what. The first rule whose expression is true decides.

    Attributes
    ----------
    when : str
        CEL over ``principal`` and ``request``.
    effect : str
    reason : str
        Sent to a client that is denied.
    priority : int
        Of the request within its pool.
    """

    name: Name
    when: Expression
    effect: Literal["allow", "deny"] = "allow"
    reason: str = ""
    priority: Annotated[int, pydantic.Field(ge=-1_000_000, le=1_000_000)] = 0
    objective: ObjectiveName = pydantic.Field("", description="InferenceObjective that the endpoint picker applies")
    rate: Rate | None = None
    approval: Approval | None = None
    scopes: list[trust_documents.Scope] = pydantic.Field(
        [], description="OAuth scopes that the client needs, all of them"
    )


class Pool(_Frozen):
    """An InferencePool, by namespace and name.

    Attributes
    ----------
    tenant : str
        Whose quota its pods use. Unless `callers` is set, only this tenant may call it.
    models : list of str
        The names by which requests select it.
    callers : list of str or None
        The tenants that may call it, or ``*`` for everybody whom the rules allow. If it is not set, a pod whose label
        names a tenant of the policy serves only that tenant.
    priority_class : str
        Of its pods.
    gpu_hour_cost : float
        In any currency; 0 where nothing is charged.
    partner : any
        Ignored. Stored policies have it, also those in audit logs.
    """

    name: PoolName
    tenant: str = ""
    priority_class: str = ""
    partner: pydantic.JsonValue = None
    gpu_hour_cost: Annotated[float, pydantic.Field(ge=0)] = 0.0
    models: list[Annotated[str, pydantic.Field(min_length=1)]] = []
    callers: list[str] | None = None

    @pydantic.field_validator("callers", mode="before")
    @classmethod
    def _is_written_out(cls, callers: object) -> object:
        if callers is None:
            raise ValueError('list the tenants, or write ["*"] for all')
        return callers

    def has_caller(self, tenant: str) -> bool:
        """Return whether `callers` includes a tenant."""
        return not {tenant, EVERYBODY}.isdisjoint(self.callers or ())


class Requirements(_Frozen):
    """What pods of some namespaces need to be admitted.

    Attributes
    ----------
    namespaces : list of str
        Names; ``*`` stands for any characters.
    known_identity : bool
        The pod's service account belongs to a tenant.
    image_keys : list of str
        PEM public keys; each image is named by its digest and signed with one of them.
    runtime_classes : list of str
        One of these sandboxed runtime classes.
    all_pods : bool
        Whether this also applies to pods that request no GPU.
    """

    namespaces: Annotated[list[str], pydantic.Field(min_length=1)]
    known_identity: bool = False
    image_keys: list[str] = []
    runtime_classes: list[str] = []
    all_pods: bool = False


class Degradation(_Frozen):
    """For how many seconds cached state is used during an outage of each dependency; 0 refuses at once.

    Attributes
    ----------
    api_server_s : float
        Endpoints, approvals and bound pods as they were last known.
    identity_provider_s : float
        Keys as they were last known.
    scheduler_s : float
        The health of devices as it was last known; afterwards hints go by readiness alone.
    log : str
        ``refuse`` whatever can't be logged, or ``allow`` it; ``read-only`` allows GET and HEAD.
    """

    api_server_s: Seconds = 600.0
    identity_provider_s: Seconds = 86_400.0
    scheduler_s: Seconds = 600.0
    log: Literal["refuse", "allow", "read-only"] = "refuse"


class PolicySpec(_Frozen):
    """The ``spec`` of a GatewayPolicy."""

    trust: trust_documents.Trust = trust_documents.Trust()
    tenants: list[Tenant] = []
    rules: Annotated[list[Rule], pydantic.Field(min_length=1, max_length=1000)]
    pools: list[Pool] = []
    requirements: list[Requirements] = []
    degradation: Degradation = Degradation()


class Metadata(_Frozen):
    """Name of the policy; what else the API knows of metadata is ignored."""

    model_config = pydantic.ConfigDict(frozen=True, extra="ignore")

    name: Name


class GatewayPolicy(_Frozen):
    """One policy document."""

    api_version: Annotated[Literal["muster.dev/v1alpha1"], pydantic.Field(alias="apiVersion")]
    kind: Literal["GatewayPolicy"]
    metadata: Metadata
    spec: PolicySpec


def checked(source: document.Document) -> GatewayPolicy:
    """Return the document as a policy whose names are unique and lead somewhere.

    Raises
    ------
    PolicyError
    """
    policy = source.check(GatewayPolicy)
    for field in ("tenants", "rules", "pools"):
        seen: set[str] = set()
        for row, item in enumerate(getattr(policy.spec, field)):
            if item.name in seen:
                raise source.fault(("spec", field, row, "name"), "this name is there twice", item.name)
            seen.add(item.name)
    tenants = {tenant.name for tenant in policy.spec.tenants}
    for row, pool in enumerate(policy.spec.pools):
        for number, caller in enumerate(pool.callers or ()):
            if caller not in (*tenants, EVERYBODY):
                place = ("spec", "pools", row, "callers", number)
                raise source.fault(place, "no such tenant", caller, "add it to spec.tenants")
        if pool.tenant and pool.callers is None and pool.tenant not in tenants:
            remedy = "add it to spec.tenants, or say who may call the pool with `callers`"
            raise source.fault(("spec", "pools", row, "tenant"), "no such tenant", pool.tenant, remedy)
    return policy
