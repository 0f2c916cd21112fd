# Panels of the Grafana dashboard for tenants, in the form of dashboard.yaml. $tenant is chosen above them.
- title: GPUs
  panels:
    - title: GPUs that run your gangs
      query: max by (tenant) (muster_tenant_gpus{tenant=~"$tenant"})
      legend: "{{tenant}}"
      stacked: true
      empty: No gang has had GPUs
    - title: GPU-hours, running total of the last day
      query: sum by (tenant, state) (increase(muster_gpu_seconds_total{tenant=~"$tenant", tenant!=""}[1d])) / 3600
      legend: "{{tenant}} {{state}}"
      empty: No gang has had GPUs
    - title: Part of the quota that is used
      query: >-
        max by (tenant) (muster_tenant_gpus{tenant=~"$tenant"})
        / on (tenant) (max by (tenant) (muster_tenant_quota_gpus{tenant=~"$tenant"}) > 0)
      legend: "{{tenant}}"
      unit: percentunit
      empty: No quota is set
- title: Waits
  panels:
    - title: Why gangs wait
      query: sum by (reason) (max by (reason, tenant) (muster_waiting_gangs{tenant=~"$tenant"}))
      legend: "{{reason}}"
      stacked: true
      empty: No gang waits
    - title: Longest wait
      query: max by (tenant) (muster_oldest_wait_seconds{tenant=~"$tenant"})
      legend: "{{tenant}}"
      unit: s
      empty: No gang waits
    - title: Largest gang that would start now
      query: max by (level, model) (muster_domain_free_gpus_max)
      legend: "{{level}} {{model}}"
- title: What the GPUs do
  panels:
    - title: GPU use
      query: >-
        avg by (tenant) (muster:device_tenant:info{tenant=~"$tenant"}
        * on (UUID, GPU_I_ID) group_left () muster:device_utilization:ratio)
      legend: "{{tenant}}"
      unit: percentunit
      empty: No pod has GPUs, or Prometheus lacks their metrics or Muster's rules
    - title: GPU memory in use
      query: >-
        sum by (tenant) (muster:device_tenant:info{tenant=~"$tenant"}
        * on (UUID, GPU_I_ID) group_left () muster:device_memory_used:bytes)
        / sum by (tenant) (muster:device_tenant:info{tenant=~"$tenant"}
        * on (UUID, GPU_I_ID) group_left () muster:device_memory:bytes)
      legend: "{{tenant}}"
      unit: percentunit
      empty: No pod has GPUs, or Prometheus lacks their metrics or Muster's rules
    - title: Power
      # The pods on a GPU get equal parts of its power.
      query: >-
        sum by (tenant) (muster:device_pod:info{tenant=~"$tenant"} * on (UUID) group_left ()
        (muster:gpu_power:watts / on (UUID) count by (UUID) (muster:device_pod:info)))
      legend: "{{tenant}}"
      unit: watt
      empty: No pod has GPUs, or Prometheus lacks their metrics or Muster's rules
