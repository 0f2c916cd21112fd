"""A site that Helm installs from the chart. Only the scheduler's pod is replaced, by a process with its settings."""

import json
from pathlib import Path

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from tests.deploy.chart import releases
from tests.live import sites
from tests.testbed.controllers import webhooks
from tests.testbed.fleet import create
from tools import manifests

OF_THE_POD = (
    *("--namespace", "--identity", "--port", "--webhook-port"),
    *("--tls-", "--client-ca", "--certificate-secret", "--audit-folder"),
)
"""The flags that a process outside a pod needs with other values, or not at all."""


def flags(deployment: JsonDict) -> list[str]:
    """Return the arguments and the variables of a Deployment's container as flags."""
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    variables = (each for each in container.get("env", ()) if each["name"].startswith("MUSTER_"))
    named = [
        f"--{each['name'].removeprefix('MUSTER_').lower().replace('_', '-')}={each['value']}" for each in variables
    ]
    return [each for each in (*named, *container["args"]) if not each.startswith(OF_THE_POD)]


class ChartSite(sites.Site):
    """`helm install` without any values, on simulated nodes."""

    def schedule(self, guarded: bool = False) -> None:
        """Leave kube-scheduler as it is, like the chart."""

    def argv(self, *options: str) -> list[str | Path]:
        return super().argv(*flags(self._installed("deployment")), *options)

    async def _furnish(self) -> None:
        async with await client.Client.connect(self.home.kubeconfig) as api:
            await create.create(api, self.fleet, self.home.kubernetes.minor)
        releases.helm(self.home, "install", "muster", str(manifests.CHART), "--create-namespace")

    async def _register(self) -> None:
        """Point the chart's webhooks at the process."""
        installed = self._installed("mutatingwebhookconfiguration")
        [changed] = webhooks.by_url([installed], self.webhook_port, self.home.authority.ca.read_bytes())
        del changed["metadata"]["resourceVersion"]  # the scheduler may add its secrets meanwhile
        self.home.kubectl("replace", "-f", "-", stdin=json.dumps(changed))

    def _installed(self, kind: str) -> JsonDict:
        item: JsonDict = json.loads(self.home.kubectl("-n", sites.SPACE, "get", kind, sites.NAME, "-o", "json"))
        return item
