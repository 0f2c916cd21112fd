# Panels of the Grafana dashboard for operators; the template gives them their places. docs/reference/metrics.md explains each metric.
# A panel says what is in `empty` where its query rightly finds nothing.
- title: Fleet
  panels:
    - title: GPUs by state
      query: sum by (state) (max by (model, state) (muster_gpus))
      legend: "{{state}}"
      stacked: true
    - title: Largest gang that fits in one domain
      query: max by (level, model) (muster_domain_free_gpus_max)
      legend: "{{level}} {{model}}"
    - title: Free GPUs that the usual pods can't use
      query: max(muster_fragmented_gpus)
      legend: fragmented
      empty: No gang has asked for GPUs
- title: GPU-hours
  panels:
    - title: GPU-hours of the last day, by state
      query: sum by (state) (increase(muster_gpu_seconds_total[1d])) / 3600
      legend: "{{state}}"
      stacked: true
    - title: GPU-hours of the last day, by tenant
      query: sum by (tenant) (increase(muster_gpu_seconds_total{state=~"used|idle"}[1d])) / 3600
      legend: "{{tenant}}"
      stacked: true
      empty: No pod has had GPUs
    - title: GPU-hours lost in the last day
      query: sum by (cause) (increase(muster_lost_gpu_seconds_total[1d])) / 3600
      legend: "{{cause}}"
      stacked: true
      empty: No pod has had GPUs
- title: Queue
  panels:
    - title: Gangs by state
      query: max by (state) (muster_gangs)
      legend: "{{state}}"
      stacked: true
    - title: Why gangs wait
      query: sum by (reason) (max by (reason, tenant) (muster_waiting_gangs))
      legend: "{{reason}}"
      stacked: true
      empty: No gang waits
    - title: Longest wait
      query: max by (tenant) (muster_oldest_wait_seconds)
      legend: "{{tenant}}"
      unit: s
      empty: No gang waits
- title: Placements
  panels:
    - title: Placed gangs by the quality of their links
      query: max by (quality) (muster_placement_links)
      legend: "{{quality}}"
      stacked: true
    - title: What is worse than the best, and why
      query: max by (kind, reason) (muster_placement_link_shortfalls)
      legend: "{{kind}}: {{reason}}"
      stacked: true
      empty: No gang is known to have worse links than it could have
    - title: Placed gangs by their smallest domain
      query: max by (level) (muster_placed_gangs)
      legend: "{{level}}"
      stacked: true
      empty: No gang has devices
- title: Tenants and evictions
  panels:
    - title: GPUs of tenants
      query: max by (tenant) (muster_tenant_gpus)
      legend: "{{tenant}}"
      stacked: true
      empty: No gang has had GPUs
    - title: Evicted gangs in the last hour
      query: sum by (reason) (increase(muster_evictions_total[1h]))
      legend: "{{reason}}"
    - title: Plans that failed in the last hour
      query: sum(increase(muster_failed_plans_total[1h]))
      legend: failed
- title: Speed
  panels:
    - title: From the last pod of a gang to its release (99 %)
      query: histogram_quantile(0.99, sum by (le) (rate(muster_gang_written_seconds_bucket{waited="false"}[5m])))
      legend: released
      unit: s
    - title: Answers to kube-scheduler (99 %)
      query: histogram_quantile(0.99, sum by (le, verb) (rate(muster_extender_duration_seconds_bucket[5m])))
      legend: "{{verb}}"
      unit: s
      empty: kube-scheduler has not asked Muster
    - title: Requests to the API server that failed
      # Muster expects missing kinds and objects (404), conflicts (409) and expired lists (410).
      query: sum by (verb, resource, code) (rate(muster_api_requests_total{code!~"2..|404|409|410"}[5m])) > 0
      legend: "{{verb}} {{resource}} {{code}}"
      unit: reqps
      empty: No request has failed
- title: Health
  panels:
    - title: GPUs with a fault
      # Only Muster's driver reports the kind of a fault. The scheduler counts failed GPUs on all nodes.
      query: >-
        count by (kind) (max by (UUID, kind) (muster:gpu_fault:info))
        or label_replace(sum(max by (model) (muster_gpus{state="failed"})) > 0, "kind", "all failed GPUs", "", "")
      legend: "{{kind}}"
      empty: No GPU has a fault
    - title: Nodes that can't be planned on
      query: max(muster_rejected_nodes)
      legend: left out
    - title: Alerts that fire
      query: count by (alertname) (ALERTS{alertname=~"Muster.*", alertstate="firing"})
      legend: "{{alertname}}"
      stacked: true
      empty: No alert fires, or Prometheus lacks Muster's rules
- title: Devices
  panels:
    - title: GPU use
      query: avg by (node) (muster:gpu_utilization:ratio)
      legend: "{{node}}"
      unit: percentunit
      empty: Prometheus has no metrics of GPUs, or lacks Muster's rules
    - title: GPU memory in use
      query: sum by (node) (muster:gpu_memory_used:bytes) / sum by (node) (muster:gpu_memory:bytes)
      legend: "{{node}}"
      unit: percentunit
      empty: Prometheus has no metrics of GPUs, or lacks Muster's rules
    - title: Replicas that lead
      query: sum(muster_leader)
      legend: leaders
