# Panels of the Grafana dashboard for tenants of inference pools, in the form of dashboard.yaml.
- title: Cost
  panels:
    - title: GPU time by tenant
      query: sum by (tenant) (rate(muster_gateway_gpu_seconds_total[5m]))
      legend: "{{tenant}}"
      stacked: true
      empty: No GPU time of a pool has been counted
    - title: Cost of an hour by tenant
      query: sum by (tenant) (rate(muster_gateway_cost_total[1h])) * 3600
      legend: "{{tenant}}"
      stacked: true
      empty: No GPU time of a pool has been counted
    - title: Cost of 1,000 successful requests
      query: >-
        1000 * sum by (pool) (rate(muster_gateway_cost_total[1h]))
        / sum by (pool) (rate(muster_gateway_successful_requests_total[1h]))
      legend: "{{pool}}"
      empty: No request has been answered
- title: Budgets
  panels:
    - title: Part of the budget that is used
      query: >-
        sum by (tenant, over) (muster_gateway_budget_used_gpu_hours)
        / sum by (tenant, over) (muster_gateway_budget_gpu_hours)
      legend: "{{tenant}}, then {{over}}"
      unit: percentunit
      empty: No tenant has a budget
    - title: GPU-hours left
      query: >-
        sum by (tenant) (muster_gateway_budget_gpu_hours)
        - sum by (tenant) (muster_gateway_budget_used_gpu_hours)
      legend: "{{tenant}}"
      empty: No tenant has a budget
    - title: Part of the token budget that is used
      query: >-
        sum by (tenant, over) (muster_gateway_budget_used_tokens)
        / sum by (tenant, over) (muster_gateway_budget_tokens)
      legend: "{{tenant}}, then {{over}}"
      unit: percentunit
      empty: No tenant has a budget in tokens
- title: Use
  panels:
    - title: Tokens per minute
      query: 60 * sum by (tenant) (rate(muster_gateway_tokens_total[5m]))
      legend: "{{tenant}}"
      stacked: true
      empty: No tokens have been counted
    - title: Part of the GPU time that is idle
      query: >-
        sum by (pool) (rate(muster_gateway_gpu_seconds_total{tenant="(idle)"}[15m]))
        / sum by (pool) (rate(muster_gateway_gpu_seconds_total[15m]))
      legend: "{{pool}}"
      unit: percentunit
      empty: No GPU time of a pool has been counted
    - title: Successful requests
      query: sum by (pool) (rate(muster_gateway_successful_requests_total[5m]))
      legend: "{{pool}}"
      unit: reqps
      empty: No request has been answered
    - title: Decisions
      query: sum by (outcome) (rate(muster_gateway_decisions_total[5m]))
      legend: "{{outcome}}"
      unit: reqps
      empty: No request has come
- title: Incidents
  panels:
    - title: Requests outside their hint in the last hour
      query: sum by (pool, tenant) (increase(muster_gateway_outside_hint_total[1h]))
      legend: "{{pool}} {{tenant}}"
      empty: No request has left its hint
    - title: Requests without a decision
      query: sum(rate(muster_gateway_undecided_requests_total[5m]))
      legend: undecided
      unit: reqps
