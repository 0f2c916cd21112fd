"""Equal gangs that wait for one simulated node, so that the order in which they start shows their places."""

import json
import time
from dataclasses import dataclass, field

from tests.deploy.chart.releases import SPACE
from tests.deploy.installation_on_nodes import gangs
from tests.support import live
from tests.testbed import clusters
from tests.testbed.fleet import presets

PLACES = "NAME:.metadata.name,QUEUED:.spec.queuedAt,EXPECTED:.spec.expectedSeconds,REASON:.status.reason"


@dataclass(slots=True)
class Queue:
    """The gang that fills the node, and those that wait for it in the order of their submission."""

    home: clusters.Cluster
    node: str
    holder: str = "holder"
    waiting: list[str] = field(default_factory=list)

    @classmethod
    def on_a_free_node(cls, home: clusters.Cluster, fleet: presets.Fleet) -> Queue:
        used = {device.partition("/")[0] for devices in gangs.devices(home).values() for device in devices}
        queue = cls(home, next(member.name for member in fleet.members() if member.name not in used))
        gangs.start(home, live.template("four", 4))
        queue._submit(queue.holder)
        gangs.until("the node is full", lambda: gangs.running(home, queue.holder))
        return queue

    def join(self, *names: str) -> None:
        """Have gangs queued in different seconds, because a new leader of a former release keeps no finer order."""
        for name in names:
            self._submit(name)
            gangs.until(f"{name} waits", lambda name=name: self._phase(name) == "Waiting")
            time.sleep(1 - time.time() % 1)
            self.waiting.append(name)

    def advance(self) -> None:
        """Free the node, and see that the gang which has waited longest gets it."""
        places = self.home.kubectl("-n", gangs.TEAM, "get", "gangplacements", "-o", f"custom-columns={PLACES}")
        self.home.kubectl("-n", gangs.TEAM, "delete", "job", self.holder, "--wait=false")
        started = gangs.until(
            "a gang starts", lambda: [name for name in self.waiting if gangs.running(self.home, name)]
        )
        assert started == self.waiting[:1], f"{started} of {self.waiting} started:\n{places}{self._story()}"
        self.holder = self.waiting.pop(0)
        self.check()

    def check(self) -> None:
        """See that each waiting gang has all its pods, and that none of them has a node."""
        pods = gangs.pods(self.home)
        for name in self.waiting:
            nodes = [pod["spec"].get("nodeName") for key, pod in pods.items() if key.startswith(f"{name}-")]
            assert nodes == [None] * gangs.PODS and self._phase(name) == "Waiting", name

    def _story(self) -> str:
        events = self.home.kubectl("events", "-n", gangs.TEAM).splitlines()
        log = self.home.kubectl("-n", SPACE, "logs", "-l", "app.kubernetes.io/name=muster-scheduler", "--tail=60")
        return "\n".join([*(line for line in events if any(f"Job/{name}" in line for name in self.waiting)), log])

    def _submit(self, name: str) -> None:
        gangs.start(self.home, gangs.job(name, "four", {"kubernetes.io/hostname": self.node}))

    def _phase(self, name: str) -> str:
        found = self.home.kubectl(
            "-n", gangs.TEAM, "get", "gangplacement", f"job-{name}", "--ignore-not-found", "-o=json"
        )
        return str(json.loads(found or "{}").get("status", {}).get("phase", ""))
