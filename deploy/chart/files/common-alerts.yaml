# The rules that every installation needs, as a rule file of Prometheus: recording rules over the GPU metrics of
# dcgm-exporter and muster-dra-driver, the alerts that read them, and the alert for missing targets.
# docs/reference/monitoring.md describes the recorded series. The rules of a group are evaluated in order.
#
# A device is a GPU, or a MIG partition with its GPU_I_ID. It has a series for each exporter and for each pod that
# shares it. dcgm-exporter can add one for each pod's own part, so the highest value is that of the device.
groups:
  - name: muster-gpu-use
    rules:
      # The first label with a value names the node. Without NODE_NAME, dcgm-exporter's host name is that of its pod.
      - record: muster:gpu:info
        expr: >-
          group by (cluster, UUID, node) (label_replace(label_join(
          topk by (cluster, UUID) (1, muster_gpu_reading_age_seconds or on (cluster, UUID) DCGM_FI_DEV_FB_USED{UUID!=""}),
          "names", ";", "node", "kubernetes_node", "hostname", "Hostname", "instance"),
          "node", "$1", "names", ";*([^;]+).*"))

      - record: muster:device_memory_used:bytes
        expr: >-
          max by (cluster, UUID, GPU_I_ID) (DCGM_FI_DEV_FB_USED) * 2^20
          * on (cluster, UUID) group_left (node) muster:gpu:info

      # Used and free memory must come from one scrape. dcgm-exporter does not export their total by default.
      - record: muster:device_memory:bytes
        expr: >-
          max by (cluster, UUID, GPU_I_ID) (
          max by (cluster, job, instance, UUID, GPU_I_ID) (DCGM_FI_DEV_FB_USED)
          + max by (cluster, job, instance, UUID, GPU_I_ID) (DCGM_FI_DEV_FB_FREE)) * 2^20
          * on (cluster, UUID) group_left (node) muster:gpu:info > 0

      # A partition has only the second metric.
      - record: muster:device_utilization:ratio
        expr: >-
          (max by (cluster, UUID, GPU_I_ID) (DCGM_FI_DEV_GPU_UTIL{GPU_I_ID=""}) / 100
          or max by (cluster, UUID, GPU_I_ID) (DCGM_FI_PROF_GR_ENGINE_ACTIVE))
          * on (cluster, UUID) group_left (node) muster:gpu:info

      # In MIG mode, the driver reports the GPU and its partitions, and dcgm-exporter only the partitions.
      - record: muster:gpu_memory_used:bytes
        expr: >-
          muster:device_memory_used:bytes{GPU_I_ID=""} or sum by (cluster, node, UUID) (muster:device_memory_used:bytes)

      - record: muster:gpu_memory:bytes
        expr: muster:device_memory:bytes{GPU_I_ID=""} or sum by (cluster, node, UUID) (muster:device_memory:bytes)

      - record: muster:gpu_utilization:ratio
        expr: >-
          muster:device_utilization:ratio{GPU_I_ID=""}
          or sum by (cluster, node, UUID) (muster:device_utilization:ratio * muster:device_memory:bytes)
          / muster:gpu_memory:bytes

      # dcgm-exporter repeats the power of a GPU for each partition.
      - record: muster:gpu_power:watts
        expr: max by (cluster, UUID) (DCGM_FI_DEV_POWER_USAGE) * on (cluster, UUID) group_left (node) muster:gpu:info

      # Without honor_labels, the pod is in exported_pod. An unused device gets the exporter's own pod, which `up` has too.
      - record: muster:device_pod:exported
        expr: >-
          group by (cluster, UUID, GPU_I_ID, namespace, pod, tenant) (label_replace(label_replace(
          DCGM_FI_DEV_FB_USED{pod!=""},
          "namespace", "$1", "exported_namespace", "(.+)"), "pod", "$1", "exported_pod", "(.+)")
          unless on (cluster, job, instance, pod) up)

      # vLLM's metric has had two names. Depending on the scrape, client libraries replace the colon.
      - record: muster:pod_kv_cache:ratio
        expr: >-
          max by (cluster, namespace, pod, model_name)
          ({__name__=~"vllm[:_](kv|gpu)_cache_usage_perc|sglang[:_]token_usage"})

      # The range bridges a change of leader. A pod that the scheduler does not know is a workload of its own, and has the
      # tenant that the driver reports, or else that of its namespace's name.
      - record: muster:pod:info
        expr: >-
          topk by (cluster, namespace, pod) (1, group by (cluster, namespace, pod, tenant, workload) (
          label_replace(label_replace(
          muster_pod_info or on (cluster, gpu_namespace, gpu_pod) last_over_time(muster_pod_info[5m]),
          "namespace", "$1", "gpu_namespace", "(.+)"), "pod", "$1", "gpu_pod", "(.+)")
          or on (cluster, namespace, pod) label_replace(
          muster:device_pod:exported{tenant!=""} or on (cluster, namespace, pod)
          label_replace(muster:device_pod:exported{tenant=""}, "tenant", "$1", "namespace", "(.+)"),
          "workload", "pod-$1", "pod", "(.+)")))

      - record: muster:device_pod:info
        expr: >-
          group by (cluster, UUID, GPU_I_ID, namespace, pod) (muster:device_pod:exported)
          * on (cluster, namespace, pod) group_left (tenant, workload) muster:pod:info

      - record: muster:device_tenant:info
        expr: group by (cluster, UUID, GPU_I_ID, tenant) (muster:device_pod:info)

      # Inference engines take about 90 % of the memory when they start and keep it, so a workload in which any pod
      # reports a KV cache has the next alert instead.
      - alert: MusterGpuMemoryAbove70Percent
        expr: >-
          max by (cluster, namespace, workload, tenant) (muster:device_pod:info * on (cluster, UUID, GPU_I_ID)
          group_left () (muster:device_memory_used:bytes / muster:device_memory:bytes)) > 0.70
          unless on (cluster, namespace, workload)
          (muster:pod:info and on (cluster, namespace, pod) muster:pod_kv_cache:ratio)
          or max by (cluster, node) (muster:device_memory_used:bytes / muster:device_memory:bytes
          unless on (cluster, UUID) muster:device_pod:info) > 0.70
        for: 5m
        labels:
          severity: info
        annotations:
          summary: >-
            A GPU{{ with $labels.workload }} of {{ $labels.namespace }}/{{ . }}{{ end }}{{ with $labels.node }} of node
            {{ . }}{{ end }} has {{ $value | humanizePercentage }} of its memory in use
          description: >-
            Many programs fill the memory on purpose. If this program runs out of memory, give it a larger GPU or
            partition, or use a smaller batch. The alert names the workload, or the node if the exporter does not report
            a pod.

      - alert: MusterKvCacheAbove70Percent
        expr: muster:pod_kv_cache:ratio > 0.70
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            Pod {{ $labels.namespace }}/{{ $labels.pod }} has {{ $value | humanizePercentage }} of its KV cache in use
          description: Requests will soon be queued or preempted. Add replicas of {{ $labels.model_name }}.

  - name: muster-targets
    rules:
      # A target is known by what it exports, then by what it exported before it went down, and last by its job's name.
      - record: muster:target:info
        expr: >-
          group by (cluster, job, instance, program) (
          label_replace(muster_leader, "program", "muster-scheduler", "", "")
          or on (cluster, job, instance) label_replace(muster_dra_registered, "program", "muster-driver", "", "")
          or on (cluster, job, instance) label_replace(muster_gateway_policy_rejected, "program", "muster-gateway", "", "")
          or on (cluster, job, instance) label_replace(DCGM_FI_DEV_FB_USED, "program", "dcgm-exporter", "", "")
          or on (cluster, job, instance) (muster:target:info and on (cluster, job, instance) up == 0)
          or on (cluster, job, instance)
          label_replace(up{job=~"(.*/)?muster(-scheduler|-driver|-gateway)?"}, "program", "$2", "job", "(.*/)?(.+)"))

      - record: muster:program_targets:count
        expr: count by (cluster, program) (group by (cluster, program, instance) (muster:target:info))

      # A pod that is gone or pending has no `up`, so replicas are counted too, up to the two that a failover needs. The
      # quantile ignores the extra pod of a rollout. Exporters are not counted, because they rightly go with their nodes.
      - alert: MusterTargetMissing
        expr: >-
          (muster:target:info and on (cluster, job, instance) up == 0)
          or (quantile_over_time(0.9, muster:program_targets:count{program=~"muster-(scheduler|gateway)"}[1d]) >= 2
          unless muster:program_targets:count >= 2)
          or (last_over_time(muster:program_targets:count{program=~"muster-(scheduler|gateway)"}[1d])
          unless muster:program_targets:count)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A pod of {{ $labels.program }}{{ with $labels.instance }} at {{ . }}{{ end }} is down or missing
          description: >-
            The pod's own alerts cannot fire while it is down. Check the program's pods, and the error on the Targets
            page of Prometheus. If you removed the replica on purpose, the alert ends within a day.
