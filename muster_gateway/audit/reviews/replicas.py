"""Searches the logs on the disks of the chart's replicas.

It goes through ``kubectl exec``, so that the cluster's RBAC decides who may read a log, and no port has to offer it.
"""

import math
import subprocess
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field

import orjson

from muster_gateway.audit.reviews.searches import UNSIGNED, Match, Query
from scheduler.common import bad_input

SELECTOR, CONTAINER, FOLDER = "app.kubernetes.io/name=muster-gateway", "gateway", "/var/lib/muster-gateway/audit"

IDS_AT_ONCE = 1000
"""kubectl puts the command's arguments into a URL."""


@dataclass(slots=True)
class Replicas:
    """The gateway's pods in a namespace, searched with ``kubectl exec``.

    Attributes
    ----------
    places : sequence of str
        The logs in each pod.
    unread : dict
        Why a pod could not be searched, by its name.
    """

    namespace: str
    pods: Sequence[str]
    places: Sequence[str]
    unread: dict[str, str] = field(default_factory=dict)

    @classmethod
    def listed(cls, namespace: str, places: Sequence[str]) -> Replicas:
        """Return the replicas, or raise `BadInput` if none can be found."""
        try:
            pods = _kubectl(namespace, "get", "pods", f"--selector={SELECTOR}", "--output=name").decode().split()
        except OSError as error:
            raise bad_input.BadInput(f"kubectl can't list the replicas: {error}") from None
        if not pods:
            raise bad_input.BadInput("the namespace has no pod of muster-gateway", value=namespace)
        return cls(namespace, pods, places or [FOLDER])

    def search(self, decisions: Collection[str]) -> Iterator[Match]:
        """Yield the records of these decisions from each replica that answers."""
        return self.select(Query(frozenset(decisions)))

    def select(self, query: Query) -> Iterator[Match]:
        """Yield the records that a query selects from each replica that answers."""
        words = [f"--{name}={text}" for name in ("trace", "principal") if (text := getattr(query, name))]
        words += [f"--{name}=@{time}" for name in ("since", "until") if math.isfinite(time := getattr(query, name))]
        words += [f"--pod={uid}" for uid in sorted(query.pods)]
        decisions = [f"--decision={each}" for each in sorted(query.decisions)]
        for start in range(0, len(decisions) or 1, IDS_AT_ONCE):
            yield from self._run([*words, *decisions[start : start + IDS_AT_ONCE]])

    def _run(self, options: Sequence[str]) -> Iterator[Match]:
        command = ["muster-gateway", "audit", "records", *options, *self.places]
        for pod in (pod for pod in self.pods if pod not in self.unread):
            try:
                lines = _kubectl(self.namespace, "exec", pod, f"--container={CONTAINER}", "--", *command).splitlines()
                for found in map(orjson.loads, lines):
                    proof = found["proof"]
                    yield Match(f"{pod}:{found['log']}", proof["index"] if proof else UNSIGNED, found["record"], proof)
            except (OSError, ValueError) as error:
                self.unread[pod] = str(error)


def _kubectl(namespace: str, *words: str) -> bytes:
    done = subprocess.run(["kubectl", f"--namespace={namespace}", *words], capture_output=True, check=False)
    if done.returncode:
        raise OSError(done.stderr.decode(errors="replace").strip())
    return done.stdout
