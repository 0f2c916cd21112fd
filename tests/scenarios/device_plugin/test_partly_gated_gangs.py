"""If some pods of a gang missed the webhook and run, the others stay gated until the gang's minimum fits."""

import pytest

from scheduler.core.model import names
from scheduler.inputs.workloads.operators import jobsets
from tests.scenarios.differential import job_controllers, sites
from tests.support import custom_resources, invariants, operator_manifests, owner_objects

pytestmark = [pytest.mark.slow, pytest.mark.regression]


class Submitted:
    """A Job, or a JobSet of one Job, with pods of 8 GPUs that the test creates."""

    def __init__(self, site, size, kind="Job", minimum=0):
        self.site, template = site, operator_manifests.template(8, restartPolicy="Never")
        spec = {"completionMode": "Indexed", "parallelism": size, "completions": size, "template": template}
        annotations = {names.MIN_MEMBER: str(minimum)} if minimum else {}
        metadata = {"name": "wide", "labels": {"gang": "wide"}, "annotations": annotations}
        if kind == "JobSet":
            jobs = {"replicatedJobs": [{"name": "w", "replicas": 1, "template": {"spec": spec}}]}
            owner = site.cluster.create(owner_objects.JOBSETS, {"metadata": metadata, "spec": jobs})
            labels = {jobsets.NAME: "wide", jobsets.REPLICATED_JOB: "w", jobsets.JOB_INDEX: "0", jobsets.ATTEMPT: "0"}
            metadata = {"name": "wide-w-0", "labels": labels | {"gang": "wide"}} | job_controllers.owned_by(owner)
        self.job = site.cluster.create("jobs.batch", {"metadata": metadata, "spec": spec})

    async def create(self, indices, missed=()):
        """Create pods. Those whose indices are in `missed` get no gate."""
        name = self.job["metadata"]["name"]
        for index in indices:
            indexed = {job_controllers.INDEX: str(index)}
            labels = self.job["metadata"]["labels"] | indexed | {"batch.kubernetes.io/job-name": name}
            metadata = {"name": f"{name}-{index}", "labels": labels, "annotations": indexed}
            spec = self.job["spec"]["template"]["spec"] | ({} if index in missed else self.site.gates())
            self.site.cluster.create("pods", {"metadata": metadata | job_controllers.owned_by(self.job), "spec": spec})
        await self.site.wait(30)

    def count_without_gate(self):
        return sum(not invariants.gated(pod) for pod in self.site.cluster.pods("wide"))


@pytest.mark.parametrize(("kind", "missed"), [("Job", {3}), ("Job", {0, 4}), ("JobSet", {3})])
def test_a_gang_that_is_larger_than_the_cluster_gets_no_further_gpus(kind, missed):
    async def play(site):
        await custom_resources.install(site.cluster.home, jobsets.API, jobsets.KIND)
        await site.cluster.restart()
        wide = Submitted(site, 6, kind)
        await wide.create(range(6), missed)
        for number in range(2):
            assert wide.count_without_gate() == len(missed)
            small = await site.train(f"small{number}", 1, 8)
            assert small.running()
            await site.cluster.restart()
            await site.wait(30)
        assert wide.count_without_gate() == len(missed)

    sites.run(play, "aaaa")


@pytest.mark.parametrize("preempt", ["never", "execute"])
def test_the_gated_pods_start_together_when_all_of_them_fit(preempt):
    async def play(site):
        low = await site.train("low", 1, 8, priority=-1)
        high = await site.train("high", 1, 8, priority=1)
        wide = Submitted(site, 4)
        await wide.create(range(4), missed={2})
        await site.cluster.restart()
        await site.wait(30)
        assert wide.count_without_gate() == 1 and low.running()
        high.delete()
        low.delete()
        await site.wait(90)
        assert all(pod["status"]["phase"] == "Running" for pod in site.cluster.pods("wide"))

    sites.run(play, "aaaa", preempt=preempt)


def test_the_gated_pods_wait_for_pods_that_are_created_much_later():
    async def play(site):
        wide = Submitted(site, 4)
        await wide.create(range(3), missed={1})
        await site.wait(900)
        assert wide.count_without_gate() == 1
        await wide.create([3])
        assert wide.count_without_gate() == 4

    sites.run(play, "aaaa")


@pytest.mark.parametrize(("minimum", "started"), [(2, 3), (3, 3), (4, 1)])
def test_an_elastic_gang_needs_only_its_minimum(minimum, started):
    async def play(site):
        wide = Submitted(site, 6, minimum=minimum)
        await wide.create(range(6), missed={4})
        assert wide.count_without_gate() == started

    sites.run(play, "aaa")
