"""Finds the pool that a request is for, and whether the policy lets the caller's tenant use it.

A gateway's route can name its pool, and the policy can list each pool's models. If the two disagree, the request is
denied, because another filter may still change the route by the model. The exception is a gateway that compares the final
route's pool with the authorised one: there the model decides, and a request to a tool needs no pool at all.
"""

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from muster_gateway.policies import model_routes
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.policies.policy_documents import Pool

NO_POOL = "-"
"""A route names this in place of a pool if it leads to none, as a route to an external provider does."""

NO_POOL_PREFIX = "-/none"
"""The same in the path prefix of a check over HTTP, where ``-/-`` leaves it open whether the route leads to a pool."""

IF_NO_POOL = (
    f'; if the route leads to no pool, set its annotation muster-pool or its context extension pool to "{NO_POOL}", '
    f"or end its path prefix with {NO_POOL_PREFIX}"
)


@dataclass(frozen=True, slots=True)
class PoolAccess:
    """The pools of a policy by name, and the names of the pools that list each model."""

    pools: Mapping[str, Pool]
    by_model: Mapping[str, Sequence[str]]

    @classmethod
    def new(cls, pools: Sequence[Pool]) -> PoolAccess:
        """Index the pools of a policy."""
        by_model: dict[str, list[str]] = {}
        for pool in pools:
            for model in dict.fromkeys(pool.models):
                by_model.setdefault(model, []).append(pool.name)
        return cls({pool.name: pool for pool in pools}, by_model)

    def resolved(self, request: GatewayRequest, may_reroute: bool = False) -> GatewayRequest:
        """Return the request with its pool, or marked as `ambiguous` if the pool is in doubt.

        Parameters
        ----------
        may_reroute : bool
            Whether the gateway refuses a request whose final route does not lead to the authorised pool.
        """
        named, listing = request.pool, self.by_model.get(request.model, ())
        if named == NO_POOL:
            request = dataclasses.replace(request, pool="")
        if not self.by_model or request.ambiguous or named in listing:
            return request
        if may_reroute and not request.pool and not model_routes.runs_model(request.path, has_pool=False):
            return request  # for a tool; the gateway refuses it if its final route leads to a pool after all
        if request.unread:
            if named or model_routes.NO_MODEL.search(request.path):
                return request
            return dataclasses.replace(request, ambiguous=f"the pool is not known: {request.unread}{IF_NO_POOL}")
        if len(listing) == 1 and (may_reroute or not named):
            return dataclasses.replace(request, pool=listing[0])
        doubt = self._doubt(named, listing) if request.model else ""
        return dataclasses.replace(request, ambiguous=doubt) if doubt else request

    def _doubt(self, named: str, listing: Sequence[str]) -> str:
        """Return why a model does not fit the pool that the route names, or "" if it fits."""
        if listing and named:
            return "the route does not lead to a pool that serves this model"
        if listing:
            return "several pools serve this model, so the route has to name one"
        if not named or (named in self.pools and self.pools[named].models):
            return f"the policy lists this model for no pool{'' if named else IF_NO_POOL}"
        return ""

    def admits(self, pool: str, tenant: str) -> bool:
        """Return whether a pool's `callers` allow a tenant. A pool without that field is checked by its endpoints."""
        entry = self.pools.get(pool)
        return entry is None or entry.callers is None or entry.has_caller(tenant)
