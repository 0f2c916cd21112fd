"""The field ``trust`` of a GatewayPolicy: the accepted API keys, issuers and trust domains, and their key sources."""

import collections
import datetime
from typing import Annotated, Literal

import pydantic
from pydantic import alias_generators

from muster_gateway.principals import spiffe_ids


class _Frozen(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(
        frozen=True, extra="forbid", alias_generator=alias_generators.to_camel, populate_by_name=True
    )


class KeySource(_Frozen):
    """Where keys or certificates come from; exactly one field is set.

    Files, ConfigMaps and addresses hold a JWK set (a SPIFFE bundle is one) or PEM blocks: certificates and public keys.
    """

    file: str = ""
    config_map: str = pydantic.Field("", pattern=r"^([^/]+/[^/]+/[^/]+)?$", description="namespace/name/key")
    workload_api: str = pydantic.Field("", description="Address of a SPIFFE Workload API: unix:/run/spire/agent.sock")
    url: str = pydantic.Field(
        "", description="https address of a JWK set, or of an OpenID configuration that names one"
    )
    ca_file: str = pydantic.Field("", description="PEM file of the CA of `url`, where the system does not know it")
    api_server: bool = pydantic.Field(False, description="The keys by which this cluster signs service-account tokens")

    @property
    def place(self) -> str:
        """Return where it is, for messages."""
        return self.file or self.config_map or self.workload_api or self.url or "the API server"

    @pydantic.model_validator(mode="after")
    def _is_one(self) -> KeySource:
        if sum(map(bool, (self.file, self.config_map, self.workload_api, self.url, self.api_server))) != 1:
            raise ValueError("give exactly one of file, configMap, workloadApi, url and apiServer")
        if self.url and not self.url.startswith("https://"):
            raise ValueError("keys come over https only")
        if self.workload_api and not self.workload_api.startswith(("unix:", "tcp://")):
            raise ValueError("the address of a Workload API begins with unix: or tcp://")
        if self.ca_file and not self.url:
            raise ValueError("caFile is the CA of a url")
        return self


SCOPE = r"^[\x21\x23-\x5b\x5d-\x7e]{1,255}$"
"""No spaces, quotes or backslashes (RFC 6749, 3.3)."""

Scope = Annotated[str, pydantic.Field(pattern=SCOPE)]

Bearer = Literal["always", "once", "never"]
"""How often a token counts for a client that shows neither its key nor the certificate of its workload."""


class TrustDomain(_Frozen):
    """A SPIFFE trust domain and its bundle."""

    name: Annotated[str, pydantic.Field(pattern=r"^[a-z0-9._-]{1,255}$")]
    bundle: KeySource
    bearer_tokens: Bearer = "always"


class Issuer(_Frozen):
    """An issuer of tokens.

    ``ServiceAccount``: tokens of Kubernetes service accounts, bound to a pod or not. ``User``: tokens of people, and of
    agents that act for them (``act``).
    """

    issuer: Annotated[str, pydantic.Field(min_length=1, max_length=2048)]
    kind: Literal["ServiceAccount", "User"]
    keys: KeySource
    audiences: list[str] = []
    """Besides those of `Trust`."""
    bearer_tokens: Bearer = "always"
    claims: dict[Annotated[str, pydantic.Field(pattern=r"^[A-Za-z_]\w*$")], str] = {}
    """Further claims for rules, each with its name or dotted path in the token: ``{roles: realm_access.roles}``."""
    scopes: list[Scope] = []
    """What clients request when they first log in."""

    @pydantic.model_validator(mode="after")
    def _is_no_workload_api(self) -> Issuer:
        if self.keys.workload_api:
            raise ValueError("a Workload API has the keys of trust domains, not of issuers")
        if self.scopes and self.kind != "User":
            raise ValueError("only issuers of kind User have scopes")
        if self.claims and (self.kind != "User" or self.claims.keys() & {"namespace", "name"}):
            raise ValueError("only issuers of kind User have claims; namespace and name are those of service accounts")
        return self


class ApiKey(_Frozen):
    """An API key, by its hash; ``muster-gateway api-key`` prints such an entry. Two keys of one name are one principal."""

    name: Annotated[str, pydantic.Field(pattern=r"^[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?$")]
    sha256: Annotated[str, pydantic.Field(pattern=r"^[0-9a-f]{64}$")]
    groups: list[str] = []
    expires: datetime.datetime | None = None

    @pydantic.field_validator("expires")
    @classmethod
    def _in_utc(cls, value: datetime.datetime | None) -> datetime.datetime | None:
        return value.replace(tzinfo=datetime.UTC) if value and value.tzinfo is None else value


class Trust(_Frozen):
    """The API keys, token issuers and SPIFFE trust domains that a policy accepts.

    Attributes
    ----------
    audiences : list of str
        A token has to be made out for one of them.
    gateways : list of str
        The principals that may say who a client is: over AuthZEN, in ``x-forwarded-client-cert``, or, with an API key,
        by passing on a certificate or token that they have verified.
    delegation_depth : int
        How many agents may act one for another.
    image_signatures : list of KeySource
        Files, ConfigMaps or addresses with what ``cosign download signature IMAGE`` prints.
    """

    audiences: list[str] = ["muster-gateway"]
    gateway_audiences: list[str] = pydantic.Field([], description="Audiences that are URLs, but name the whole gateway")
    trust_domains: list[TrustDomain] = []
    issuers: list[Issuer] = []
    gateways: list[str] = []
    delegation_depth: Annotated[int, pydantic.Field(ge=0, le=16)] = 3
    image_signatures: list[KeySource] = []
    api_keys: list[ApiKey] = []

    @pydantic.model_validator(mode="after")
    def _is_clear(self) -> Trust:
        for gateway in filter(spiffe_ids.is_meant, self.gateways):
            spiffe_ids.parse(gateway)
        names = [domain.name for domain in self.trust_domains] + [issuer.issuer for issuer in self.issuers]
        names += [source.place for source in self.image_signatures]
        names += [key.sha256 for key in self.api_keys]
        for name, count in collections.Counter(names).items():
            if count > 1:
                raise ValueError(f"{name!r} is there twice")
        if any(source.workload_api or source.api_server for source in self.image_signatures):
            raise ValueError("signatures of images are in files, ConfigMaps or at addresses")
        return self
