"""Records of requests under one policy, and the command that reads them."""

import hashlib

from click.testing import CliRunner

from muster_gateway import cli

POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  rules:
  - {name: planners, when: "principal.id.startsWith('spiffe://example.org/')"}
"""
DIGEST = hashlib.sha256(POLICY.encode()).hexdigest()


def request(decision, principal, outcome, **fields):
    who = {"id": principal, "kind": "workload", "evidence": "x509-svid", "actors": [], "claims": {}}
    asked = {"method": "POST", "path": "/v1/chat", "pool": "a/llm"}
    return {
        "time": 100.0,
        "decision": decision,
        "hook": "authorisation",
        "outcome": outcome,
        "policy": DIGEST,
        "principal": who,
        "request": asked,
    } | fields


def run(*arguments):
    result = CliRunner().invoke(cli.group, ["audit", *map(str, arguments)], standalone_mode=False)
    if result.exception:
        raise result.exception
    return result.return_value, result.stdout
