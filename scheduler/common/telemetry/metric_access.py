"""Decides which metrics a scraper may read. The scheduler, the driver, the gateway and the scaler all ask here."""

import asyncio
import enum
import types
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import structlog
from prometheus_client import exposition, metrics_core

from scheduler.common.apiserver import client, errors, token_reviews
from scheduler.common.telemetry import public_metrics

PATH = "/metrics"
"""A user who may `get` this path reads all metrics, as with the components of Kubernetes."""

GRANT_S = 300.0
"""How long a granted token is not reviewed again. Every node's driver is scraped, so this spares the API server."""

REVIEW_S = 3.0
"""The timeout of a review, which is well below Prometheus's default scrape timeout of ten seconds."""

NO_TOKEN = token_reviews.AccessProblem(401, "these metrics require a token: see docs/reference/monitoring.md")
UNREVIEWED = token_reviews.AccessProblem(
    503, "the API server did not confirm that this token may read metrics; try again"
)

log = structlog.get_logger()


class View(enum.Enum):
    """The metrics that a scraper gets."""

    ALL = enum.auto()
    PUBLIC = enum.auto()

    def encode(
        self, families: Iterable[metrics_core.Metric], encoder: Callable[[Any], bytes] = exposition.generate_latest
    ) -> bytes:
        """Return the body of a response with those of the metrics that this view includes."""
        shown = families if self is View.ALL else public_metrics.select(families)
        return encoder(types.SimpleNamespace(collect=lambda: shown))


Answer = View | token_reviews.AccessProblem


class MetricAccess:
    """Reviews the tokens of scrapers.

    Parameters
    ----------
    api : Client or None
        None for a program without an API server, where no token can be reviewed.
    anonymous : View or None
        What a request without a token gets. None refuses it.
    """

    def __init__(self, api: client.Client | None = None, anonymous: View | None = View.PUBLIC) -> None:
        self._reviews = None if api is None else token_reviews.Reviews(api)
        self._anonymous = anonymous
        self._cache = token_reviews.Cache[Answer](
            lambda answer: GRANT_S if answer is View.ALL else token_reviews.KEPT_S
        )

    @classmethod
    def for_setting(cls, api: client.Client | None, protect_metrics: bool) -> MetricAccess:
        """Return the access rule of a program's `--protect-metrics`."""
        return cls(api, View.PUBLIC if protect_metrics else View.ALL)

    async def view(self, headers: Mapping[str, str]) -> Answer:
        """Return what a request may read, or why it is refused.

        A token that cannot be reviewed counts as none: the metrics about health matter most while the API server is down.
        """
        token, reviews = token_reviews.bearer_token(headers), self._reviews
        if self._anonymous is View.ALL or not token or reviews is None:
            return self._anonymous or NO_TOKEN
        try:
            async with asyncio.timeout(REVIEW_S):
                return await self._cache.get(token, lambda: _review(reviews, token))
        except errors.FAILED as error:
            log.warning("the token of a scraper can't be reviewed", problem=str(error) or type(error).__name__)
            return self._anonymous or UNREVIEWED


async def _review(reviews: token_reviews.Reviews, token: str) -> Answer:
    user = await reviews.user(token)
    if user is None:
        return token_reviews.UNKNOWN_TOKEN
    if await reviews.may_request(user, "get", PATH):
        return View.ALL
    return token_reviews.AccessProblem(403, f"{user['user']} may not get {PATH}: bind the ClusterRole muster-metrics")
