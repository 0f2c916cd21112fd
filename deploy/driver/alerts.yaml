# Alert rules over the metrics of muster-dra-driver, as a rule file of Prometheus. The `groups` below are also the whole
# `spec` of a PrometheusRule object of the Prometheus operator.
#
# Scrape with honor_labels: true (honorLabels of a ServiceMonitor or PodMonitor): the labels namespace, pod and container
# are those of the pod that uses the device, not those of the driver's own pod.
groups:
  - name: muster-gpu
    rules:
      # Memory in use, not DCGM_FI_DEV_MEM_COPY_UTIL, which is how busy the memory bus is. Inference engines take about
      # 90 % of the memory when they start and keep it, so pods that tell the use of their KV cache are judged by that.
      - alert: MusterGpuMemoryAbove70Percent
        expr: >-
          (DCGM_FI_DEV_FB_USED / (DCGM_FI_DEV_FB_USED + DCGM_FI_DEV_FB_FREE)) > 0.70
          unless on (cluster, namespace, pod) vllm:kv_cache_usage_perc{pod!=""}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            GPU {{ $labels.gpu }}{{ with $labels.GPU_I_PROFILE }} ({{ . }}){{ end }} of {{ $labels.Hostname }} has
            {{ $value | humanizePercentage }} of its memory in use
          description: >-
            Used by pod {{ $labels.namespace }}/{{ $labels.pod }}, claim
            {{ $labels.dra_claim_namespace }}/{{ $labels.dra_claim_name }}, tenant {{ $labels.tenant }}; names are empty
            where nobody holds the device. The next allocation of the program may fail; give it a larger GPU or
            partition, or a smaller batch.

      - alert: MusterKvCacheAbove70Percent
        expr: max by (cluster, namespace, pod, model_name) (vllm:kv_cache_usage_perc) > 0.70
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            Pod {{ $labels.namespace }}/{{ $labels.pod }} has {{ $value | humanizePercentage }} of its KV cache in use
          description: Requests will soon wait or be preempted; add replicas of {{ $labels.model_name }}.

      - alert: MusterGpuUnhealthy
        expr: >-
          max by (cluster, Hostname, gpu, UUID, kind, value, severity)
          (muster_gpu_fault{severity=~"degraded|fatal"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: GPU {{ $labels.gpu }} of {{ $labels.Hostname }} has the fault {{ $labels.kind }} {{ $labels.value }}
          description: >-
            The device is tainted: new pods stay away, and a fatal fault evicts the pods that do not tolerate it. The
            fault ends with a reset of GPU {{ $labels.UUID }}, or by itself where its cause ends.

      - alert: MusterGpuNotRead
        expr: max by (cluster, Hostname, gpu, UUID) (muster_gpu_reading_age_seconds) > 60
        labels:
          severity: critical
        annotations:
          summary: GPU {{ $labels.gpu }} of {{ $labels.Hostname }} was not read for {{ $value | humanizeDuration }}
          description: >-
            A call of the driver library hangs, on this GPU or on one before it; its metrics and its health are old. See
            dmesg of the node.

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
            New or unhealthy devices of the node are not known to the scheduler. /readyz of the driver and its log say
            why.

      - alert: MusterClaimsFailing
        expr: sum by (cluster, instance, method) (increase(muster_dra_claims_total{result="failed"}[10m])) >= 3
        labels:
          severity: warning
        annotations:
          summary: Claims fail in {{ $labels.method }} of the driver at {{ $labels.instance }}
          description: >-
            {{ $value | humanize }} failures in 10 minutes. Pods wait in ContainerCreating, or devices are not given
            back; events of the pods and the driver's log have the reason for each claim.

      - alert: MusterNodeHasTwoOwners
        expr: muster_dra_standing_by == 1 and muster_dra_prepared_claims > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The driver at {{ $labels.instance }} stands by while pods still use its devices
          description: >-
            A device plugin or another DRA driver came to the node and may give out the same GPUs. The Event StandingBy
            of the Node names it. Remove it from the node, or drain the node.

      - alert: MusterDriverNotRegistered
        expr: muster_dra_registered == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The kubelet has not registered the driver at {{ $labels.instance }}
          description: No claim of the node can be prepared. /readyz of the driver says what the kubelet answered.
