"""A stand-in for reviews of tokens and access."""

from collections.abc import Mapping
from typing import Any

from scheduler.common.apiserver import token_reviews
from tests.support import live


class Rights:
    """Knows users by tokens that name what they may read, as `amber+birch`, and asks the API server for all else."""

    def __init__(self, home: live.Cluster) -> None:
        self.create = home.api.create
        self.reviewed: set[str] = set()

    async def answer(self, path: str, item: Mapping[str, Any], **params: str) -> Any:
        if path == token_reviews.REVIEWS:
            return {"status": {"authenticated": True, "user": {"username": item["spec"]["token"]}}}
        if path == token_reviews.ACCESS:
            wanted = item["spec"].get("resourceAttributes") or {}
            self.reviewed.add(wanted.get("namespace", ""))
            return {"status": {"allowed": wanted.get("namespace") in item["spec"]["user"].split("+")}}
        return await self.create(path, item, **params)
