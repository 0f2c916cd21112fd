"""Lets the model of Kueue schedule a site. It binds pods itself, and evicts a Job by suspending it."""

import time
from collections import Counter, defaultdict

from benchmarks.week import clusters, kueue, replays, schedulers
from benchmarks.week.checker import states
from benchmarks.week.lived import sites, workloads
from scheduler.common.apiserver import timestamps
from tests.scenarios.differential import node_pools

RECOVERY_S = 60
"""With ``FailureRecoveryPolicy``, Kueue removes a pod of an unreachable node so long after its grace period has ended."""


class Admission:
    """Holds, stops, raised priorities and time limits apply, because Kueue has them too. Its writes never fail.

    All but the plain model have Kueue's optional recovery, and all their pods have opted in to it.
    """

    def __init__(self, site: sites.Site, model: str) -> None:
        self._site, self._kueue = site, kueue.Kueue(site.week.cluster, model)
        self._expected_s = {job.key: job.expected_s for job in site.week.jobs}
        self._notebook_limit_s = replays.notebook_limit_s(site.week.cluster)
        self._seen: object = None
        self._recovers = model != schedulers.PLAIN
        self._stuck: set[str] = set()

    def step(self) -> None:
        state, pods = self._site.observer.state(), defaultdict[str, dict[str, states.Pod]](dict)
        for key, pod in state.pods.items():
            if not pod.ended:
                pods[pod.workload if pod.workload in self._expected_s else key][key] = pod
                if self._recovers and pod.grace_s and pod.node in state.unreachable:
                    self._recover(key, pod.node)
        self._update(state, pods)
        admitted, evicted = self._schedule(state)
        for each in self._kueue.workloads.values():
            if each.key in state.jobs and not each.evicted and self._kueue.unusable.intersection(each.nodes):
                each.evicted = not self._kueue.replace_nodes(each)
                evicted += [each] * each.evicted
        for each in evicted:
            self._suspend(each, True) if each.key in state.jobs else self._evict(each.key, "Preempted")
        for each in admitted:
            if each.tenant == clusters.NOTEBOOKS:
                self._site.later(self._notebook_limit_s, self._evict, each.key, "TimeLimitExceeded")
        for each in self._kueue.workloads.values():
            if each.nodes and not each.evicted and not all(pod.node for pod in pods[each.key].values()):
                self._bind(each, pods[each.key])

    def _update(self, state: states.State, pods: dict[str, dict[str, states.Pod]]) -> None:
        known, now = self._kueue.workloads, self._site.now
        self._kueue.unusable = state.nodes.keys() - state.free.keys()
        unfinished = {key: (job.pods, job.pod_gpus) for key, job in state.jobs.items() if not job.end}
        unfinished |= {key: (1, own[key].gpus) for key, own in pods.items() if key in own}
        for key in known.keys() - unfinished.keys() - pods.keys():
            del known[key]
        for key, size in unfinished.items():
            if key not in known:
                expected_s = self._expected_s.get(key, 0)
                known[key] = kueue.Workload(key, states.tenant_of(key), *size, now, expected_s=expected_s)
            if key in state.jobs:
                known[key].priority = state.priority(key)
                if known[key].evicted and not any(pod.node in state.free for pod in pods[key].values()):
                    self._kueue.requeue(known[key])
                    self._suspend(known[key], False)

    def _schedule(self, state: states.State) -> kueue.Decisions:
        """Run a cycle if its inputs have changed. Most changes of pods leave them alone."""
        held = set(filter(state.is_held, state.jobs))
        inputs = (
            held,
            self._kueue.unusable,
            [(one.key, one.priority, one.nodes) for one in self._kueue.workloads.values()],
        )
        changed, self._seen = inputs != self._seen, inputs
        return self._kueue.schedule(self._site.now, held) if changed else kueue.Decisions([], [])

    def _bind(self, workload: kueue.Workload, pods: dict[str, states.Pod]) -> None:
        vacant = Counter(workload.nodes) - Counter(pod.node for pod in pods.values())
        unbound = [key for key, pod in pods.items() if pod.is_active and not pod.node]
        store = self._site.cluster.store
        for key, node in zip(unbound, vacant.elements(), strict=False):
            pod = store.get("pods", *key.split("/"))
            spec = pod["spec"] | {"schedulingGates": [], "nodeName": node}
            store.put("pods", pod | {"metadata": dict(pod["metadata"]), "spec": spec})

    def _recover(self, key: str, node: str) -> None:
        site = self._site

        def remove() -> None:
            if node in site.silent_nodes:
                site.exit(pod, 137)

        if key not in self._stuck:
            self._stuck.add(key)
            pod = site.cluster.store.get("pods", *key.split("/"))
            site.later(timestamps.seconds(pod["metadata"]["deletionTimestamp"]) + RECOVERY_S - time.time(), remove)

    def _suspend(self, workload: kueue.Workload, suspended: bool) -> None:
        namespace, name = workload.key.split("/")
        self._site.cluster.within(namespace).patch(workloads.JOBS, name, {"spec": {"suspend": suspended}})
        self._site.wake(self)

    def _evict(self, key: str, reason: str) -> None:
        if pod := self._site.cluster.store.get("pods", *key.split("/")):
            node_pools.evict(self._site.beside(pod), pod, reason)
