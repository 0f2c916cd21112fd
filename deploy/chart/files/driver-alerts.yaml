# Alert rules over the metrics of muster-dra-driver, as a rule file of Prometheus. The `groups` below are also the whole
# `spec` of a PrometheusRule object of the Prometheus operator.
# The alert for GPU memory is in deploy/chart/files/common-alerts.yaml.
groups:
  - name: muster-gpu
    rules:
      # A fault lasts while its driver is down, which the fault itself may have caused.
      - record: muster:gpu_fault:info
        expr: >-
          group by (cluster, job, instance, Hostname, gpu, UUID, kind, value)
          (muster_gpu_fault{severity=~"degraded|fatal"} > 0
          or (muster:gpu_fault:info and on (cluster, job, instance) up == 0))

      - alert: MusterGpuUnhealthy
        expr: max by (cluster, Hostname, gpu, UUID, kind, value) (muster:gpu_fault:info)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: GPU {{ $labels.gpu }} of {{ $labels.Hostname }} has the fault {{ $labels.kind }} {{ $labels.value }}
          description: >-
            The device is tainted, so no new pod gets it. A fatal fault also evicts the pods that do not tolerate the
            taint. Some faults clear by themselves; for the others, reset GPU {{ $labels.UUID }}.

      - alert: MusterGpuNotRead
        expr: max by (cluster, Hostname, gpu, UUID) (muster_gpu_reading_age_seconds) > 60
        labels:
          severity: critical
        annotations:
          summary: GPU {{ $labels.gpu }} of {{ $labels.Hostname }} has not been read for {{ $value | humanizeDuration }}
          description: >-
            A call to NVML is hanging, on this GPU or on one that is read before it. Its metrics and health are out of
            date. Check dmesg on the node.

  - name: muster-driver
    rules:
      - alert: MusterSlicesNotPublished
        expr: muster_dra_slices_published == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The driver at {{ $labels.instance }} cannot publish its ResourceSlices
          description: >-
            The scheduler does not learn about new or unhealthy devices of the node. The driver's /readyz endpoint and
            its log say why.

      - alert: MusterClaimsFailing
        expr: sum by (cluster, instance, method) (increase(muster_dra_claims_total{result="failed"}[10m])) >= 3
        labels:
          severity: warning
        annotations:
          summary: Claims are failing in {{ $labels.method }} of the driver at {{ $labels.instance }}
          description: >-
            There were {{ $value | humanize }} failures in 10 minutes. Pods are stuck in ContainerCreating, or devices
            are not released. The Events of the pods and the driver's log give the reason for each claim.

      - alert: MusterNodeHasTwoOwners
        expr: muster_dra_standing_by == 1 and muster_dra_prepared_claims > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The driver at {{ $labels.instance }} is on standby while pods are still using its devices
          description: >-
            A device plugin or another DRA driver has appeared on the node and may hand out the same GPUs. The node's
            StandingBy Event names that plugin or driver. Remove it from the node, or drain the node.

      - alert: MusterDriverNotRegistered
        expr: muster_dra_registered == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The kubelet has not registered the driver at {{ $labels.instance }}
          description: No claim can be prepared on the node. The driver's /readyz endpoint shows the kubelet's response.
