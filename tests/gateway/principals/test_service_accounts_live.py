"""Tokens of a real kube-apiserver are recognised by the keys that it publishes."""

import time

from muster_gateway.principals import authentications
from muster_gateway.principals.trust_documents import Trust
from muster_gateway.principals.trust_stores import TrustStore
from scheduler.common.apiserver import client
from tests.gateway.principals.setups import Pods, bearer
from tests.gateway.principals.trust_states import following
from tests.testbed.fixtures import Space

ISSUER = "https://kubernetes.default.svc"
POD = """
apiVersion: v1
kind: Pod
metadata: {name: planner}
spec: {schedulerName: none, containers: [{name: agent, image: example.org/agent}]}
"""


async def test_a_pods_token_is_recognised_by_the_api_servers_keys(space: Space) -> None:
    trust = Trust.model_validate(
        {"issuers": [{"issuer": ISSUER, "kind": "ServiceAccount", "keys": {"apiServer": True}}]}
    )
    space.kubectl("create", "-f", "-", stdin=POD)
    uid = space.kubectl("get", "pod", "planner", "-o", "jsonpath={.metadata.uid}")
    bound = ("--bound-object-kind=Pod", "--bound-object-name=planner", f"--bound-object-uid={uid}")
    token = space.kubectl("create", "token", "default", "--audience=muster-gateway", *bound).strip()
    async with await client.Client.connect(space.cluster.kubeconfig) as api, following(trust, api) as states:
        store = TrustStore.load(trust, await states.until(bool))
    principal = authentications.authenticate(store, bearer(token), Pods(), time.time())
    assert (principal.id, principal.pod_uid) == (f"system:serviceaccount:{space.name}:default", uid)
