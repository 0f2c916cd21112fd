"""What an uninstall does with the admission check, which is no part of the release."""

from scheduler.common.apiserver import client, paths
from scheduler.programs.installation import removal

CRDS = paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions")
CHECKS, QUEUES = (paths.of(removal.KUEUE, plural) for plural in ("admissionchecks", "clusterqueues"))


async def test_leaving_takes_the_check_out_of_the_queues_and_away(api: client.Client) -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in ("AdmissionCheck", "ClusterQueue"):
        plural = f"{kind.lower()}s"
        versions = [{"name": "v1beta2", "served": True, "storage": True, "schema": schema}]
        names = {"plural": plural, "kind": kind}
        spec = {"group": "kueue.x-k8s.io", "scope": "Cluster", "names": names, "versions": versions}
        await api.create(CRDS, {"metadata": {"name": f"{plural}.kueue.x-k8s.io"}, "spec": spec})
    for name, controller in ((removal.CHECK, "muster.dev/placement"), ("budget", "example.org/budget")):
        await api.create(CHECKS, {"metadata": {"name": name}, "spec": {"controllerName": controller}})
    wanted = {"admissionChecks": [{"name": removal.CHECK}, {"name": "budget"}]}
    await api.create(QUEUES, {"metadata": {"name": "ml"}, "spec": {"admissionChecksStrategy": wanted}})
    await removal.leave(api, "muster-scheduler", lambda _: None)
    queue = await api.get(f"{QUEUES}/ml")
    assert queue["spec"]["admissionChecksStrategy"]["admissionChecks"] == [{"name": "budget"}]
    assert [item["metadata"]["name"] for item in (await api.list(CHECKS))[0]] == ["budget"]
