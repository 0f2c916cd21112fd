"""The gateway's webhooks answer nobody unless the API server has a reason to call them."""

import functools
import json

import aiohttp
import pytest

from muster_gateway.admission import api_server_policies
from muster_gateway.admission.api_server_policies import APPROVALS_PATH, MUTATE_PATH, VALIDATE_PATH
from muster_gateway.workers import admission_objects
from scheduler.common.apiserver import errors, paths
from scheduler.common.http import registered_paths
from scheduler.endpoints import server
from tests.endpoints import given
from tests.gateway.admission import setups, webhook_calls

POLICY = setups.policy(webhook_calls.SPACE).document
UNSIGNED = POLICY.model_copy(update={"spec": POLICY.spec.model_copy(update={"requirements": []})})
PATHS = {MUTATE_PATH, VALIDATE_PATH, APPROVALS_PATH}


class Configurations:
    """The part of an API server that stores webhook configurations."""

    def __init__(self) -> None:
        self.items = {}

    def apply(self, items) -> None:
        for item in items:
            plural = admission_objects.PLURALS[item["kind"]]
            self.items[paths.of(paths.ADMISSION, plural, name=item["metadata"]["name"])] = item

    async def get(self, path):
        if path not in self.items:
            raise errors.from_response(404, {}, b'{"kind": "Status", "reason": "NotFound"}')
        return self.items[path]


@pytest.mark.parametrize(
    ("policy", "signatures_only", "expected"),
    [(UNSIGNED, True, set()), (POLICY, True, {VALIDATE_PATH}), (POLICY, False, PATHS)],
    ids=["policies", "signatures", "webhooks"],
)
async def test_a_webhook_answers_from_the_moment_of_its_registration(policy, signatures_only, expected) -> None:
    stored, gateway = Configurations(), webhook_calls.Api()
    read = functools.partial(admission_objects.read_called_webhooks, stored)
    gateway.hooks.registered = registered_paths.RegisteredPaths(read)
    pod = setups.pod()
    pod["metadata"]["labels"] = {"app": "chat"}
    face = server.Routes(lambda: None, also=tuple(gateway.hooks.routes()))

    async def answers(path: str) -> bool:
        async with session.post(path, data=json.dumps(webhook_calls.review(pod))) as answer:
            assert answer.status in (200, 403)
            return answer.status == 200

    async with given.listening(face) as url, aiohttp.ClientSession(url) as session:
        assert not [path for path in PATHS if await answers(path)]
        assert gateway.records.kept == []
        stored.apply(api_server_policies.webhooks(policy, "muster-system", signatures_only))
        assert {path for path in PATHS if await answers(path)} == expected
