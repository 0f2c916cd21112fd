"""The arithmetic of a topology spread constraint, as in kube-scheduler's PodTopologySpread filter.

kube-scheduler binds one pod at a time, and lets a domain take it if that leaves the domain at most ``maxSkew`` pods above the
global minimum. The minimum never falls as pods are bound. So it can bind several pods, in some order, exactly if no domain that
receives one ends above the limit that holds once all are bound.
"""

import heapq
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Self

UNLIMITED = sys.maxsize // 2  # leaves space for sums in 64-bit arrays


@dataclass(frozen=True, slots=True)
class SpreadCounter[Domain: (int, str)]:
    """The number of matching pods in each eligible domain of a spread or anti-affinity constraint, with its limits.

    A domain is a vertex of the topology tree, or a value of a node label.

    Attributes
    ----------
    max_skew, min_domains : int
        As in a ``topologySpreadConstraint``; 0 where not set.
    max_pods : int
        A limit for each domain that does not depend on the others, as anti-affinity sets one; 0 for none.
    """

    pods: Mapping[Domain, int]
    max_skew: int = 0
    min_domains: int = 0
    max_pods: int = 0

    @property
    def pods_in_emptiest_domain(self) -> int:
        """The number of pods in the emptiest domain."""
        return min(self.pods.values(), default=0)

    @property
    def absolute_pod_limit_per_domain(self) -> int:
        """The most pods that a domain may hold, however many the other domains hold.

        It is `max_pods`, lowered to `max_skew` while there are fewer domains than ``minDomains``.
        """
        skew = self.max_skew if len(self.pods) < self.min_domains else 0
        return min(skew or UNLIMITED, self.max_pods or UNLIMITED)

    @property
    def current_pod_limit_per_domain(self) -> int:
        """The highest pod count that a domain may reach by receiving a pod, given the current global minimum."""
        return self.pod_limit_given_minimum(self.pods_in_emptiest_domain)

    def pod_limit_given_minimum(self, emptiest_domain_pods: int) -> int:
        """Return the per-domain pod limit if the emptiest domain had `emptiest_domain_pods` pods."""
        return (
            min(emptiest_domain_pods + self.max_skew, self.absolute_pod_limit_per_domain)
            if self.max_skew
            else self.absolute_pod_limit_per_domain
        )

    def full_domains(self, self_match: bool = True) -> list[Domain]:
        """Return the domains that cannot take another pod. `self_match` is whether that pod matches its own selector."""
        limit = self.current_pod_limit_per_domain
        return [domain for domain, pods in self.pods.items() if pods + self_match > limit]

    def domains_over_limit(self, domains: Iterable[Domain]) -> list[Domain]:
        """Return the `domains` whose pod count exceeds the limit.

        Pass only domains that received pods, as others are exempt.
        """
        limit = self.current_pod_limit_per_domain
        return [domain for domain in domains if domain in self.pods and self.pods[domain] > limit]

    def with_added_pods(self, added: Mapping[Domain, int]) -> Self:
        """Return a copy with the pod counts in `added` added, ignoring ineligible domains."""
        return replace(self, pods={domain: pods + added.get(domain, 0) for domain, pods in self.pods.items()})

    def with_added_domains(self, domains: Iterable[Domain]) -> Self:
        """Return a copy in which `domains` are eligible too, with zero pods if new. They do not count for ``minDomains``."""
        pods = {**dict.fromkeys(domains, 0), **self.pods}
        return replace(self, pods=pods, min_domains=self.min_domains + len(pods) - len(self.pods))

    def with_pods_added_evenly(self, pods: int) -> Self:
        """Return a copy after adding `pods` pods one by one to the emptiest domain, which raises the limit the most."""
        if not (pods and self.pods):
            return self
        heap = sorted((count, domain) for domain, count in self.pods.items())
        for _ in range(pods):
            heapq.heapreplace(heap, (heap[0][0] + 1, heap[0][1]))
        return replace(self, pods={**self.pods, **{domain: count for count, domain in heap}})
