"""A model of kube-scheduler with its required pod affinity and its preemption. It shares no code with Muster.

It places a job or a replica of several pods only as a whole, as with a coscheduling plugin. The cluster is one zone.
"""

import random
from collections import Counter

from benchmarks.serving import kube_models
from benchmarks.serving.kube_models import NODE_GPUS
from benchmarks.serving.units.episodes import Cluster, Work


class KubeScheduler:
    def __init__(self, cluster: Cluster, profile: kube_models.Profile, preempts: bool, seed: int) -> None:
        self._cluster, self._profile, self._preempts, self._dice = cluster, profile, preempts, random.Random(seed)
        self._order: dict[Work, int] = {}

    def submitted(self, work: Work) -> None:
        self._order[work] = len(self._order)
        self._schedule()

    def ended(self, work: Work) -> None:
        self._schedule()

    def minute_passed(self) -> None:
        self._schedule()

    def _schedule(self) -> None:
        for replicas in (True, False):  # The jobs that replicas evict are tried again at once.
            failed = set[object]()
            waiting = (work for work in self._cluster.waiting if bool(work.unit) == replicas)
            for work in sorted(waiting, key=self._order.__getitem__):
                if (kind := (work.pods, work.gpus, work.unit)) not in failed and not self._place(work):
                    failed.add(kind)

    def _place(self, work: Work) -> bool:
        """Choose a node for one pod after the other, and start the work if all have one."""
        cluster, nodes, victims = self._cluster, list[str](), list[Work]()
        own, others = cluster.racks_of_slices(work.unit)
        used = Counter(node for each, held in cluster.placed.items() for node in [*held] * each.gpus)
        role = work.unit, work.stage
        siblings = [held[0] for each, held in cluster.placed.items() if work.unit and (each.unit, each.stage) == role]
        while len(nodes) < work.pods:
            allowed = {node: "" for node, rack in cluster.racks.items() if rack in (own or {rack}) - others}
            if best := kube_models.best_nodes(self._profile, allowed, used, work.gpus, siblings):
                node = self._dice.choice(best)
            else:
                choices = self._preemptions(allowed, used, work, victims) if self._preempts and work.unit else {}
                if not choices:
                    return False
                node = min(choices, key=lambda each: self._harm(choices[each]))
                for victim in choices[node]:
                    victims.append(victim)
                    used.subtract([*cluster.placed[victim]] * victim.gpus)
            nodes.append(node)
            used[node] += work.gpus
            if work.unit and work.unit.needs_rack:
                own = {cluster.racks[node]}
        for victim in victims:
            cluster.evict(victim)
        cluster.start(work, nodes)
        return True

    def _preemptions(
        self, allowed: dict[str, str], used: Counter[str], work: Work, evicted: list[Work]
    ) -> dict[str, list[Work]]:
        """Return the victims on each node on which a pod would fit without jobs. The oldest jobs are spared first."""
        choices = {}
        for node in allowed:
            jobs = [each for each, held in self._cluster.placed.items() if node in held and not each.unit]
            jobs = [each for each in jobs if each not in evicted]
            left, victims = NODE_GPUS - work.gpus - used[node] + sum(each.gpus for each in jobs), []
            for job in jobs if left >= 0 else ():
                if job.gpus <= left:
                    left -= job.gpus
                else:
                    victims.append(job)
            if victims:
                choices[node] = victims
        return choices

    def _harm(self, victims: list[Work]) -> tuple[int, float]:
        """Rank nodes as for victims of one priority: the fewest pods first, and then the latest start of the oldest."""
        return len(victims), -min(self._cluster.started_at[each] for each in victims)
