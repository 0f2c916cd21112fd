"""A gated pod's own condition says why it waits, because workflow engines show nothing else."""

import pytest

from tests.scenarios.differential import sites
from tests.scenarios.preemption import pod_owners
from tests.support.operator_manifests import template


def condition(site, name):
    [pod] = site.cluster.pods(name)
    return next(each for each in pod["status"]["conditions"] if each["type"] == "PodScheduled")


@pytest.mark.parametrize(
    ("nodes", "words", "later"), [("a", "8 GPUs", "Unschedulable"), ("aa", "at most 8 GPUs", "SchedulingGated")]
)
def test_the_reason_is_there_at_once_and_is_not_written_again(nodes, words, later):
    async def play(site):
        site.quota(8 if words == "at most 8 GPUs" else 16)
        first, step = pod_owners.Owner(site), pod_owners.Owner(site)
        first.add("first", template(8), {})
        await site.wait(3)
        step.add("step", template(8), {})
        await site.wait(2)
        assert condition(site, "step")["reason"] == "SchedulingGated" and words in condition(site, "step")["message"]
        await site.wait(70)
        assert condition(site, "step")["reason"] == later and words in condition(site, "step")["message"]
        before = site.cluster.pods("step")[0]["metadata"]["resourceVersion"]
        await site.cluster.restart()
        await site.wait(70)
        assert site.cluster.pods("step")[0]["metadata"]["resourceVersion"] == before
        first.end()
        await site.wait(35)
        assert step.nodes() and condition(site, "step")["status"] == "True"

    sites.run(play, nodes)
