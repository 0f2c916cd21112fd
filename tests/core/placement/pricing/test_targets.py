"""Target workloads: exact counts, the published cut by popularity, order by content."""

from random import Random

from hypothesis import given, strategies

from scheduler.core.model import requests
from scheduler.core.placement.pricing import targets
from tests.core.placement import states

CPU = requests.PodRequest(cpu_milli=4000)
SHARE = requests.PodRequest(cpu_milli=4000, gpus=1, gpu_milli=500)
ONE = requests.PodRequest(cpu_milli=4000, gpus=1)
EIGHT = requests.PodRequest(cpu_milli=4000, gpus=8)


def test_equal_requests_are_added_up_whatever_their_memory() -> None:
    more = requests.PodRequest(cpu_milli=4000, memory_mib=77, gpus=1)
    made = targets.build_workload_from_requests([(ONE, 2), (more, 3), (CPU, 1)])
    assert {item.pod: item.count for item in made.items} == {ONE: 5, CPU: 1}
    assert made.total_pod_count == 6


@given(
    strategies.lists(strategies.tuples(states.pods(), strategies.integers(1, 9)), max_size=8),
    strategies.randoms(use_true_random=False),
)
def test_a_target_does_not_depend_on_the_order_of_the_requests(
    pods: list[tuple[requests.PodRequest, int]], shuffle: Random
) -> None:
    mixed = list(pods)
    shuffle.shuffle(mixed)
    assert targets.build_workload_from_requests(mixed) == targets.build_workload_from_requests(pods)
    assert hash(targets.build_workload_from_requests(mixed)) == hash(targets.build_workload_from_requests(pods))


def test_the_cut_takes_the_shortest_prefix_that_reaches_the_share() -> None:
    made = targets.build_workload_from_requests([(ONE, 90), (SHARE, 5), (CPU, 4), (EIGHT, 1)])
    assert [item.pod for item in made.with_only_frequent_requests().items] == [ONE, SHARE]  # exactly 95 %
    assert [item.pod for item in made.with_only_frequent_requests(951).items] == [ONE, SHARE, CPU]
    assert [item.pod for item in made.with_only_frequent_requests(900).items] == [ONE]
    assert len(made.with_only_frequent_requests(1000).items) == 4
    assert targets.TargetWorkload(()).with_only_frequent_requests().items == ()


def test_ties_of_popularity_are_broken_as_published() -> None:
    """Count, then CPU, then GPU milli, then GPUs, then the models as written, each descending."""
    ranked = [
        requests.PodRequest(cpu_milli=1, gpus=1, gpu_milli=10),
        requests.PodRequest(cpu_milli=9000),
        requests.PodRequest(cpu_milli=8000, gpus=2),
        requests.PodRequest(cpu_milli=8000, gpus=1, gpu_models=("T4",)),
        requests.PodRequest(cpu_milli=8000, gpus=1, gpu_models=("P100", "T4")),
        requests.PodRequest(cpu_milli=8000, gpus=1),
        requests.PodRequest(cpu_milli=8000, gpus=1, gpu_milli=999),
        requests.PodRequest(cpu_milli=8000),
        requests.PodRequest(cpu_milli=7000, gpus=8),
    ]
    made = targets.build_workload_from_requests([(pod, 3 if place == 0 else 2) for place, pod in enumerate(ranked)])
    assert [item.pod for item in made.with_only_frequent_requests(1000).items] == ranked
