"""Calls the gateway's webhooks as an API server does."""

import asyncio
import base64
import copy
import json

from starlette.applications import Starlette

from muster_gateway.admission.webhooks import Webhooks
from tests.gateway.admission import setups
from tests.gateway.authorisation.setups import Records

SPACE = "ml-1"


def review(pod, former=None, **request):
    asked = {"uid": "u-1", "namespace": SPACE, "operation": "UPDATE" if former else "CREATE", "object": pod}
    asked |= {"oldObject": former, "userInfo": {"username": "alice"}} | request
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": asked}


class Api:
    """Calls the webhooks as an API server does."""

    def __init__(self) -> None:
        self.records = Records()
        self.hooks = Webhooks(self.records.append, policy=setups.policy(SPACE), selectors=setups.selectors(SPACE))
        self.app = Starlette(routes=self.hooks.routes())

    def post(self, path, body):
        """Return status and body of an answer."""
        sent = []

        async def receive():
            return {"type": "http.request", "body": body, "more_body": False}

        async def send(message):
            sent.append(message)

        scope = {"type": "http", "method": "POST", "path": f"/admission/{path}", "headers": [], "query_string": b""}
        asyncio.run(self.app(scope, receive, send))
        return sent[0]["status"], b"".join(message.get("body", b"") for message in sent)

    def ask(self, path, body):
        status, content = self.post(path, json.dumps(body).encode())
        assert status == 200, content
        response = json.loads(content)["response"]
        assert response["uid"] == "u-1"
        return response

    def marked(self, pod):
        """Return the pod as it comes out of the mutating webhook."""
        pod = copy.deepcopy(pod)
        response = self.ask("mutate-pods", review(pod))
        for step in json.loads(base64.b64decode(response.get("patch") or "W10=")):
            *way, last = (part.replace("~1", "/").replace("~0", "~") for part in step["path"].split("/")[1:])
            place = pod
            for part in way:
                place = place[part]
            if step["op"] == "remove":
                del place[last]
            else:
                place[last] = step["value"]
        return pod
