"""Each alert rule in a real Prometheus, on made-up samples: silent while all is well, then it fires for its cause."""

from pathlib import Path

import pytest

from tests.programs.service.metrics import documented, scraped

# The first of them compiles Prometheus.
pytestmark = [pytest.mark.external, pytest.mark.slow, pytest.mark.timeout(1200)]

GPU, POOL = '{Hostname="n",UUID="GPU-0",namespace="ml",pod="p"}', '{pool="ml/chat",tenant="research"}'


def slow(name: str, limit: str, labels: str = "") -> dict[str, tuple[float, float]]:
    """Return a histogram whose observations are above a limit when something is wrong."""
    above = ("100", "+Inf")
    return {f'{name}_bucket{{{labels}le="{limit}"}}': (10, 10)} | {
        f'{name}_bucket{{{labels}le="{le}"}}': (10, 1000) for le in above
    }


def budget(tenant: str, used: float) -> dict[str, tuple[float, float]]:
    labels = f'{{tenant="{tenant}",over="warn"}}'
    return {
        f"muster_gateway_budget_used_gpu_hours{labels}": (1, used),
        f"muster_gateway_budget_gpu_hours{labels}": (10, 10),
    }


SAMPLES: dict[str, dict[str, tuple[float | None, float]]] = {
    "MusterTwoLeaders": {'muster_leader{replica="a"}': (1, 1), 'muster_leader{replica="b"}': (0, 1)},
    "MusterKueueBlocked": {'muster_kueue_workloads{cluster="down"}': (0, 3), "muster_kueue_workloads": (3, 3)},
    "MusterWebhookDown": {"muster_webhook_up": (1, 0)},
    "MusterMirrorStale": {'muster_mirror_age_seconds{kind="pods"}': (0, 61)},
    "MusterKindUnavailable": {'muster_mirror_unavailable{kind="resourceflavors"}': (0, 1)},
    "MusterQueueBlocked": {'muster_mirror_unavailable{kind="tenants"}': (0, 1)},
    "MusterObjectsQuarantined": {'muster_quarantined_objects{kind="nodes"}': (0, 1)},
    "MusterInternalErrors": {'muster_internal_errors_total{part="forecasts"}': (None, 1)},
    "MusterSchedulingRestarts": {'muster_internal_errors_total{part="term"}': (0, 5)},
    "MusterApiRefuses": {'muster_api_requests_total{verb="list",resource="pods",code="403"}': (0, 9)},
    "MusterApiFails": {'muster_api_requests_total{verb="list",resource="pods",code="none"}': (0, 90)},
    "MusterPlansFail": {"muster_failed_plans_total": (0, 9)},
    "MusterDeviceConflict": {"muster_device_conflicts_total": (0, 1)},
    "MusterFencedWrites": {"muster_fenced_writes_total": (0, 1)},
    "MusterObjectsUnreadable": {'muster_mirror_unreadable_objects{kind="pods"}': (0, 1)},
    "MusterDocumentRefused": {'muster_document_accepted{kind="Quotas",name="quotas.yaml"}': (1, 0)},
    "MusterNodesLeftOut": {"muster_rejected_nodes": (0, 1)},
    "MusterNodesExcluded": {
        'muster_excluded_nodes{reason="Unhealthy"}': (0, 1),
        'muster_excluded_nodes{reason="Cordoned"}': (1, 1),
    },
    "MusterPodAwaitsConsent": {'muster_pod_awaiting_consent{lost_node="a",lost_pod="b"}': (0, 1)},
    "MusterPrometheusFailing": {"muster_prometheus_failing": (0, 1)},
    "MusterDecisionLogEnded": {"muster_decision_logs_ended_total": (0, 1)},
    "MusterLoopBlocked": {
        'muster_turn_duration_seconds_count{cluster="blocked"}': (10, 1000),
        'muster_turn_duration_seconds_bucket{cluster="blocked",le="5.0"}': (10, 999),
    },
    "MusterExtenderSlow": {**slow("muster_extender_duration_seconds", "0.1", 'verb="filter",')},
    "MusterTurnsSlow": {**slow("muster_turn_duration_seconds", "1")},
    "MusterGangsBoundLate": {**slow("muster_gang_bound_seconds", "30", 'waited="false",')},
    "MusterGangWaitsLong": {'muster_oldest_wait_seconds{tenant="ml"}': (86_399, 86_401)},
    "MusterGangBlocked": {'muster_blocked_gang{tenant="ml",gang="ml/job-train",blockers="ml/pod-chat"}': (0, 1)},
    "MusterFragmented": {"muster_fragmentation_ratio": (0.2, 0.3)},
    "MusterSpansLost": {'muster_tracing_spans_total{result="failed"}': (0, 1)},
    "MusterGpuMemoryAbove70Percent": {
        f"DCGM_FI_DEV_FB_USED{GPU}": (60, 80),
        f"DCGM_FI_DEV_FB_FREE{GPU}": (40, 20),
    },
    "MusterKvCacheAbove70Percent": {'vllm:kv_cache_usage_perc{namespace="ml",pod="server"}': (0.6, 0.8)},
    "MusterGpuUnhealthy": {'muster_gpu_fault{Hostname="n",gpu="0",kind="xid",severity="fatal"}': (0, 1)},
    "MusterGpuNotRead": {'muster_gpu_reading_age_seconds{Hostname="n",gpu="0"}': (1, 61)},
    "MusterSlicesNotPublished": {"muster_dra_slices_published": (1, 0)},
    "MusterClaimsFailing": {'muster_dra_claims_total{method="NodePrepareResources",result="failed"}': (0, 9)},
    "MusterDriverNotRegistered": {"muster_dra_registered": (1, 0)},
    "MusterNodeHasTwoOwners": {"muster_dra_standing_by": (0, 1), "muster_dra_prepared_claims": (1, 1)},
    "MusterOutsideHint": {f"muster_gateway_outside_hint_total{POOL}": (None, 1)},
    "MusterGatewayUnavailable": {
        'muster_gateway_decisions_total{outcome="unavailable"}': (1000, 1002),
        'muster_gateway_decisions_total{outcome="allowed",rule="all"}': (1000, 1098),
    },
    "MusterGatewayNotReady": {"muster_gateway_ready": (1, 0)},
    "MusterAuditDiskFilling": {
        'muster_gateway_audit_disk_free_bytes{pod="filling"}': (90, 89),
        'muster_gateway_audit_disk_bytes{pod="filling"}': (100, 100),
    },
    "MusterAuditDiskAlmostFull": {
        "muster_gateway_audit_disk_free_bytes": (4, 4),
        "muster_gateway_audit_disk_bytes": (50, 100),
    },
    "MusterKeysStale": {'muster_gateway_trust_source_failing{source="example.org"}': (0, 1)},
    "MusterRequestsUnreported": {'muster_gateway_unreported_seconds{pool="ml/chat"}': (5, 121)},
    "MusterRequestsIncomplete": {'muster_gateway_incomplete_requests_total{pool="ml/chat",missing="hint"}': (0, 9)},
    "MusterRequestsLost": {'muster_gateway_lost_requests_total{pool="ml/chat"}': (None, 1)},
    "MusterAdmissionDrift": {"muster_gateway_admission_drift": (0, 1)},
    "MusterPolicyRejected": {"muster_gateway_policy_rejected": (0, 1)},
    "MusterAccountsStale": {"muster_gateway_accounts_age_seconds": (2, 61)},
    "MusterPolicyFaults": {"muster_gateway_policy_faults": (0, 1)},
    "MusterTokenBudgetLow": {
        'muster_gateway_budget_used_tokens{tenant="ml",over="warn"}': (1, 95),
        'muster_gateway_budget_tokens{tenant="ml",over="warn"}': (100, 100),
    },
    "MusterBudgetLow": {**budget("research", 9.5)},
    "MusterBudgetUsedUp": {**budget("sales", 11)},
}
"""Series by the alert that they raise, each with its value while all is well (None: there is none), and afterwards."""


def page(state: int) -> str:
    """Return the first or the second value of each series."""
    values = {name: pair[state] for series in SAMPLES.values() for name, pair in series.items()}
    return "".join(f"{name} {value}\n" for name, value in values.items() if value is not None)


def test_each_alert_fires_for_its_cause_and_not_before(tmp_path: Path) -> None:
    groups, target = scraped.groups(*documented.ALERTS), scraped.Target(page(0))
    alerts = {rule["alert"] for group in groups for rule in group["rules"] if "alert" in rule}
    assert SAMPLES.keys() | {"MusterNoLeader", "MusterTargetMissing"} == alerts, "test_dashboards.py stops targets"
    with scraped.site(tmp_path, groups, {"all": target}) as site:

        def firing() -> dict[str, str]:
            return {alert["labels"]["alertname"]: str(alert["annotations"]) for alert in site.running.alerts()}

        scraped.eventually(lambda: site.running.value("count_over_time(muster_rejected_nodes[1h]) >= bool 3"), 1)
        scraped.eventually(firing, {})
        target.text = page(1)
        scraped.eventually(lambda: firing().keys() ^ SAMPLES.keys(), set())
        assert not [text for text in firing().values() if "error expanding" in text or "<no value>" in text]
