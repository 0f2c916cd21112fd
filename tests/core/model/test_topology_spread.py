"""The spread counter against a model of kube-scheduler's PodTopologySpread filter that binds one pod at a time."""

import itertools
from collections import Counter

from hypothesis import given, settings, strategies

from scheduler.core.model import topology_spread

counters = strategies.builds(
    topology_spread.SpreadCounter,
    pods=strategies.dictionaries(strategies.sampled_from("abcd"), strategies.integers(0, 4), min_size=1),
    max_skew=strategies.integers(0, 3),
    min_domains=strategies.integers(0, 4),
    max_pods=strategies.sampled_from((0, 0, 1, 3)),
)


def passes_filter(rule, bound, domain, self_match=True):
    """`bound` has the domain of each matching pod; of `rule` only the settings and the names of the domains are read."""
    global_minimum = min(map(bound.count, rule.pods)) if len(rule.pods) >= rule.min_domains else 0
    matching = bound.count(domain) + self_match
    if rule.max_pods and matching > rule.max_pods:
        return False
    return not rule.max_skew or matching - global_minimum <= rule.max_skew


def binds_in_some_order(rule, new):
    bound = list(Counter(rule.pods).elements())
    orders = set(itertools.permutations(new))
    return any(all(passes_filter(rule, [*bound, *order[:i]], pod) for i, pod in enumerate(order)) for order in orders)


@given(counters, strategies.booleans())
def test_a_domain_is_full_if_the_filter_refuses_the_next_pod(counter, self_match):
    bound = list(Counter(counter.pods).elements())
    refused = [domain for domain in counter.pods if not passes_filter(counter, bound, domain, self_match)]
    assert counter.full_domains(self_match) == refused


@settings(max_examples=300, deadline=None)
@given(counters, strategies.data())
def test_pods_are_within_the_limit_if_kube_scheduler_can_bind_them_all(counter, data):
    new = data.draw(strategies.lists(strategies.sampled_from(sorted(counter.pods)), max_size=5))
    assert (not counter.with_added_pods(Counter(new)).domains_over_limit(new)) == binds_in_some_order(counter, new)


@given(counters, strategies.integers(0, 4))
def test_filling_the_emptiest_domains_raises_the_limit_most(counter, pods):
    filled = counter.with_pods_added_evenly(pods)
    every = itertools.combinations_with_replacement(counter.pods, pods)
    assert filled.current_pod_limit_per_domain == max(
        counter.with_added_pods(Counter(new)).current_pod_limit_per_domain for new in every
    )
    assert sum(filled.pods.values()) == sum(counter.pods.values()) + pods


def test_other_domains_count_only_if_included_and_never_towards_min_domains():
    counter, new = topology_spread.SpreadCounter({"a": 2}, max_skew=1, min_domains=2), {"b": 2}
    assert counter.with_added_pods(new) == counter and not counter.with_added_pods(new).domains_over_limit(new)
    assert counter.with_added_domains(new).with_added_pods(new).domains_over_limit(new) == ["b"]
