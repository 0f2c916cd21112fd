"""A stand-in for the API server's reviews of tokens and access."""

from typing import Any

import orjson
from starlette import routing
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

USERS = {
    "reads": "system:serviceaccount:muster-system:muster-reader",
    "lists": "auditor",
    "ml": "anna",
    "own": "system:serviceaccount:new:default",
    "stranger": "somebody",
}
LISTS = {"auditor": {""}, "anna": {"ml"}, "system:serviceaccount:new:default": {"new"}}
"""In which namespaces users may list GangPlacements, "" for all."""


class ApiServer:
    """Reviews tokens, and gives those of the readers' account to who asks for one."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.gives = True
        self.acting: list[str] = []

    async def answer(self, request: Request) -> Response:
        self.asked.append(request.url.path)
        self.acting = [value for name, value in request.headers.items() if name.startswith("impersonate-")]
        spec = orjson.loads(await request.body())["spec"]
        if request.url.path.endswith("/serviceaccounts/muster-reader/token"):
            if not self.gives:
                return JSONResponse({"kind": "Status", "reason": "Forbidden", "message": "no right"}, 403)
            return JSONResponse({"status": {"token": "reads"}}, 201)
        if "token" in spec:
            user = USERS.get(spec["token"])
            status: dict[str, Any] = (
                {"authenticated": True, "user": {"username": user, "groups": ["g"]}} if user else {}
            )
        else:
            assert spec["groups"] == ["g"]
            status = {"allowed": self.is_allowed(**spec)}
        return JSONResponse({"status": status}, 201)

    def is_allowed(self, user: str, resourceAttributes: Any = None, **_: Any) -> bool:  # noqa: N803
        if resourceAttributes is None:
            return user == USERS["reads"]
        assert resourceAttributes["resource"] == "gangplacements" and resourceAttributes["verb"] == "list"
        return resourceAttributes["namespace"] in LISTS.get(user, ())

    def route(self) -> routing.Route:
        return routing.Route("/api{rest:path}", self.answer, methods=["POST"])
