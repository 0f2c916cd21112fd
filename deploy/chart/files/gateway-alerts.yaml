# Alert rules over the metrics of muster-gateway, as a rule file of Prometheus. The `groups` below are also the whole
# `spec` of a PrometheusRule object of the Prometheus operator.
groups:
  - name: muster-gateway
    rules:
      - alert: MusterOutsideHint
        # The first request of a tenant begins a series, which is no increase.
        expr: >-
          sum by (cluster, pool, tenant) (increase(muster_gateway_outside_hint_total[10m])) > 0
          or sum by (cluster, pool, tenant)
          (muster_gateway_outside_hint_total unless muster_gateway_outside_hint_total offset 10m) > 0
        labels:
          severity: critical
        annotations:
          summary: >-
            Requests of tenant {{ $labels.tenant }} to pool {{ $labels.pool }} reached endpoints outside their hint
          description: >-
            The hint lists the endpoints that a request may use. The endpoint picker did not follow the hint, so tenants
            that should be isolated are sharing model servers. Save the gateway's configuration from /config_dump on
            Envoy's admin port, and run `muster-gateway envoy check FILE`. It names the setting that loses the hint, and
            the remedy. The log of muster-gateway has the decision ID of each such request.
      - alert: MusterGatewayUnavailable
        expr: >-
          sum without (hook, outcome, rule) (rate(muster_gateway_decisions_total{outcome="unavailable"}[5m]))
          / sum without (hook, outcome, rule) (rate(muster_gateway_decisions_total[5m])) > 0.01
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The gateway replica {{ $labels.instance }} answers {{ $value | humanizePercentage }} of its checks with 503"
          description: >-
            These requests fail, unless Envoy repeats the check at another replica. The response names the cause, such
            as a full audit disk, or a lost API server or identity provider (docs/reference/gateway.md).
      - alert: MusterGatewayNotReady
        expr: muster_gateway_ready == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The gateway replica {{ $labels.instance }} is not ready"
          description: >-
            The other replicas handle its checks. If no replica is ready, requests fail. The replica's log has the cause
            (docs/reference/gateway.md#readiness).
      - alert: MusterAuditDiskFilling
        # The second term ends the alert for a pod that is gone.
        expr: predict_linear(muster_gateway_audit_disk_free_bytes[6h], 4 * 86400) < 0 and muster_gateway_audit_disk_bytes
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The audit disk of the gateway replica {{ $labels.instance }} will be full within four days"
          description: >-
            A replica with a full disk refuses all requests. Enlarge its volume, or set `--audit-retention-days`
            (docs/reference/audit-log.md#disk-space).
      - alert: MusterAuditDiskAlmostFull
        expr: muster_gateway_audit_disk_free_bytes / muster_gateway_audit_disk_bytes < 0.05
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The audit disk of the gateway replica {{ $labels.instance }} has {{ $value | humanizePercentage }} left"
          description: >-
            A replica with a full disk refuses all requests. Enlarge its volume now
            (docs/reference/audit-log.md#disk-space).
      - alert: MusterKeysStale
        expr: max by (cluster, source) (muster_gateway_trust_source_failing) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The gateway cannot refresh the keys or signatures of {{ $labels.source }}"
          description: >-
            New keys are not accepted, and revoked keys are still accepted. The last keys expire after the policy's
            `degradation.identityProviderS`, and their clients then get 503. The gateway logs the cause.
      - alert: MusterRequestsUnreported
        expr: max by (cluster, pool) (muster_gateway_unreported_seconds) > 120
        labels:
          severity: warning
        annotations:
          summary: "Requests to pool {{ $labels.pool }} are allowed, but the gateway never reports them as served"
          description: >-
            These requests are not charged, so budgets are not enforced. Send the gateway's access log to Muster
            (docs/reference/gateway-attach.md).
      - alert: MusterRequestsLost
        expr: >-
          sum by (cluster, pool) (increase(muster_gateway_lost_requests_total[10m])) > 0
          or sum by (cluster, pool)
          (muster_gateway_lost_requests_total unless muster_gateway_lost_requests_total offset 10m) > 0
        labels:
          severity: warning
        annotations:
          summary: "The gateway has not reported the end of some allowed requests to pool {{ $labels.pool }}"
          description: >-
            These requests are charged in part or not at all. A few are lost whenever Envoy or muster-gateway stops.
            If the losses continue, run `muster-gateway envoy check FILE`.
      - alert: MusterRequestsIncomplete
        expr: >-
          sum by (cluster, pool, missing) (increase(muster_gateway_incomplete_requests_total[10m])) > 0
          or sum by (cluster, pool, missing)
          (muster_gateway_incomplete_requests_total unless muster_gateway_incomplete_requests_total offset 10m) > 0
        labels:
          severity: warning
        annotations:
          summary: "The gateway is losing the {{ $labels.missing }} of requests to pool {{ $labels.pool }}"
          description: >-
            The log of muster-gateway explains the consequences. Run `muster-gateway envoy check FILE` to find the
            setting that causes it.
      - alert: MusterAccountsStale
        expr: max by (cluster) (muster_gateway_accounts_age_seconds) > 60
        labels:
          severity: warning
        annotations:
          summary: A replica of muster-gateway cannot update the shared accounts
          description: >-
            Its budgets do not include the usage that the other replicas see. Its log has the API server's response.
      - alert: MusterPolicyFaults
        expr: max by (cluster) (muster_gateway_policy_faults) > 0
        labels:
          severity: warning
        annotations:
          summary: The gateway's policy has rules that cannot work as written
          description: >-
            A rule that should deny requests may allow them. `muster-gateway policy check` names each line and its
            remedy.
      - alert: MusterPolicyRejected
        expr: max by (cluster) (muster_gateway_policy_rejected) > 0
        labels:
          severity: critical
        annotations:
          summary: The gateway's new policy is invalid, so the previous one is still in effect
          description: >-
            A replica that restarts now cannot start. `muster-gateway policy check` names the line and its remedy.
      - alert: MusterAdmissionDrift
        expr: max by (cluster) (muster_gateway_admission_drift) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The API server is not admitting pods according to the gateway's policy
          description: >-
            The log of muster-gateway names each admission object that differs. Apply the output of `muster-gateway
            policy manifests`, and delete the objects that are left over (docs/reference/gateway-pods.md).
      - alert: MusterTokenBudgetLow
        expr: >-
          (sum by (cluster, tenant, over) (muster_gateway_budget_used_tokens)
          / sum by (cluster, tenant, over) (muster_gateway_budget_tokens)) >= 0.9
        labels:
          severity: warning
        annotations:
          summary: "Tenant {{ $labels.tenant }} has used {{ $value | humanizePercentage }} of its token budget"
          description: >-
            When the budget is used up, the policy's action is {{ $labels.over }}. To change the budget, edit
            `spec.tenants[].budget` of the GatewayPolicy.
      - alert: MusterBudgetLow
        expr: >-
          (sum by (cluster, tenant, over) (muster_gateway_budget_used_gpu_hours)
          / sum by (cluster, tenant, over) (muster_gateway_budget_gpu_hours)) >= 0.9 < 1
        labels:
          severity: info
        annotations:
          summary: "Tenant {{ $labels.tenant }} has used {{ $value | humanizePercentage }} of its GPU budget"
          description: >-
            When the budget is used up, the policy's action is {{ $labels.over }}. To change the budget, edit
            `spec.tenants[].budget` of the GatewayPolicy.
      - alert: MusterBudgetUsedUp
        expr: >-
          (sum by (cluster, tenant, over) (muster_gateway_budget_used_gpu_hours)
          / sum by (cluster, tenant, over) (muster_gateway_budget_gpu_hours)) >= 1
        labels:
          severity: warning
        annotations:
          summary: "Tenant {{ $labels.tenant }} has used up its GPU budget ({{ $value | humanizePercentage }})"
          description: >-
            {{ if eq $labels.over "refuse" }}Its requests get 429 until the period ends.{{ else }}Its requests are still
            answered.{{ end }} The budget and its period are set in `spec.tenants[].budget` of the GatewayPolicy.
