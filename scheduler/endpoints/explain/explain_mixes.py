"""The pod mix that scoring uses. It names no workload, namespace or tenant."""

from scheduler.core.gang.tenants import cluster_models
from scheduler.core.placement import expected_pods
from scheduler.core.placement.pricing import targets
from scheduler.endpoints.explain import answer_types, explain_gangs


class PodKind(answer_types.Value, frozen=True):
    """One kind of pod, with its share of all pods in the mix, from 0 to 1."""

    share: float
    gpus: int
    gpu_milli: int
    mig: str
    cpu_milli: int
    gpu_models: list[str]


class PodMix(answer_types.Value, frozen=True):
    """The learned pod mix, and the number of gangs that have been seen.

    `expectedPods` is the list of the cluster's `policy`, which takes precedence unless it is empty.
    """

    by: answer_types.Replica
    gangs: int
    learned: list[PodKind]
    policy: str
    expected_pods: list[PodKind]


def mix(explainer: explain_gangs.Explain) -> PodMix:
    """List the kinds of pod, the most frequent first."""
    scoring = explainer.loop.machine.scoring
    return PodMix(
        by=explainer.by(),
        gangs=explainer.loop.gangs_in_mix(),
        learned=_kinds(scoring.target),
        policy=scoring.policy.metadata.name,
        expected_pods=_kinds(expected_pods.to_target_workload(scoring.policy.spec.expected, scoring.topology)),
    )


def _kinds(pods: targets.TargetWorkload) -> list[PodKind]:
    return [
        PodKind(
            share=round(item.count / pods.total_pod_count, 4),
            gpus=item.pod.gpus,
            gpu_milli=item.pod.gpu_milli,
            mig=item.pod.mig,
            cpu_milli=item.pod.cpu_milli,
            gpu_models=sorted(set(map(cluster_models.strip_resource_prefix, item.pod.gpu_models))),
        )
        for item in sorted(pods.items, key=lambda item: -item.count)
    ]
