# Alert rules over the metrics of muster-scheduler, as a rule file of Prometheus. The `groups` below are also the whole
# `spec` of a PrometheusRule object of the Prometheus operator. docs/reference/metrics.md says what each metric means.
groups:
  - name: muster-scheduler
    rules:
      - alert: MusterNoLeader
        # In a Prometheus for several clusters, others still lead; one is known by what it said within a day.
        expr: >-
          (max by (cluster) (max_over_time(muster_leader[1d])) unless max by (cluster) (muster_leader) == 1)
          or on () absent(muster_leader)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No replica of muster-scheduler is the leader
          description: >-
            Running gangs are not affected, but no new gang starts and gated pods wait. Check the logs of the replicas,
            and the Lease muster-scheduler in their namespace.

      - alert: MusterKueueBlocked
        # A scheduler that is down exports nothing, so the past week shows whether any queue has the check.
        expr: >-
          max by (cluster) (max_over_time(muster_kueue_workloads[7d])) > 0
          unless max by (cluster) (muster_leader) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Kueue's queues with Muster's admission check are blocked, because muster-scheduler has no leader
          description: >-
            These queues cannot admit any Workloads. To let them run without Muster, run "kubectl muster bypass". The
            alert lasts until Muster is back; then run "kubectl muster bypass --undo".

      - alert: MusterWebhookDown
        expr: max by (cluster) (muster_webhook_up) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The API server gets no answer from Muster's webhook
          description: >-
            New pods bypass the queue and the quotas, unless the admission policy gates them. Run
            `kubectl muster doctor`, and check the webhook's certificate and the network path from the API server.

      - alert: MusterTwoLeaders
        expr: sum by (cluster) (muster_leader) > 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} replicas of muster-scheduler consider themselves the leader"
          description: >-
            One replica has not noticed that it lost the Lease. Its writes are refused, so nothing is allocated twice.
            Compare the clocks of the replicas' nodes.

      - alert: MusterMirrorStale
        expr: max by (cluster, instance, kind) (muster_mirror_age_seconds) > 60
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.instance }} has not seen changes to {{ $labels.kind }} for {{ $value | humanizeDuration }}
          description: >-
            The scheduler cannot open a watch. Either the API server is unreachable, or the ServiceAccount is not
            allowed to watch this kind. Search the log for "watch interrupted".

      - alert: MusterKindUnavailable
        expr: max by (cluster, kind) (muster_mirror_unavailable) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The scheduler cannot list {{ $labels.kind }}
          description: >-
            Decisions that depend on this kind are postponed, and all others continue. The log has the API server's
            error. Check the kind's conversion webhook, and the ServiceAccount's permissions.

      - alert: MusterQueueBlocked
        expr: >-
          max by (cluster, kind)
          (muster_mirror_unavailable{kind=~"tenants|reservations"} and on (cluster, instance) muster_leader == 1) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: No gang can start, because the leader cannot list {{ $labels.kind }}
          description: >-
            Muster must read this kind before it starts any gang. Check the kind's CRD, and the ServiceAccount's
            permissions.

      - alert: MusterObjectsQuarantined
        expr: max by (cluster, kind) (muster_quarantined_objects) > 0
        labels:
          severity: warning
        annotations:
          summary: The scheduler has set aside {{ $value }} {{ $labels.kind }} after an internal error
          description: >-
            Running pods keep their GPUs, and other gangs still start. The log names each object. The scheduler tries an
            object again when the object changes. Report the traceback as a bug.

      - alert: MusterInternalErrors
        # The first error of a side task begins a series, which is no increase.
        expr: >-
          increase(muster_internal_errors_total[10m]) > 0
          or (muster_internal_errors_total > 0 unless last_over_time(muster_internal_errors_total[1h] offset 10m))
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} restarted its part {{ $labels.part }} after an internal error"
          description: >-
            The part `term` is scheduling itself. The other parts are background tasks, and gangs can still start
            without them. Report the traceback in the log as a bug.

      - alert: MusterSchedulingRestarts
        # The retries of an object that was set aside count too, but soon become rare.
        expr: max by (cluster) (increase(muster_internal_errors_total{part="term"}[5m])) >= 3
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Scheduling keeps restarting after internal errors
          description: >-
            Gangs start late or not at all. The log has the tracebacks. Remove the objects that the log names, or run
            `kubectl muster bypass` to let pods start without Muster.

      - alert: MusterApiRefuses
        expr: sum by (cluster, verb, resource, code) (increase(muster_api_requests_total{code=~"401|403|422"}[10m])) >= 3
        labels:
          severity: warning
        annotations:
          summary: >-
            The API server is returning {{ $labels.code }} for {{ $labels.verb }} requests on {{ $labels.resource }}
          description: >-
            For 401 and 403, compare the ServiceAccount's permissions with deploy/scheduler/rbac.yaml. For 422, check
            that the versions of the CRDs and the API server are compatible with this scheduler.

      - alert: MusterApiFails
        expr: sum by (cluster, instance) (increase(muster_api_requests_total{code=~"none|5.."}[10m])) >= 20
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} requests of {{ $labels.instance }} to the API server failed in 10 minutes"
          description: >-
            The scheduler retries with backoff, so gangs start late until the requests succeed. Check the health of the
            API server and the network path to it.

      - alert: MusterPlansFail
        expr: sum by (cluster, instance) (increase(muster_failed_plans_total[10m])) >= 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} placements could not be written in 10 minutes"
          description: >-
            They were rolled back, and the gangs are placed again. The GangRolledBack Events of the workloads say why,
            and muster_write_duration_seconds shows at which stage.

      - alert: MusterDeviceConflict
        expr: increase(muster_device_conflicts_total[10m]) > 0
        labels:
          severity: critical
        annotations:
          summary: A gang holds devices that another claim also holds
          description: >-
            Another scheduler is allocating the same devices as Muster. The DeviceConflict Events name the claims.
            If the conflict remains, delete one of the pods. Check that the admission policy muster-device-fence exists.

      - alert: MusterFencedWrites
        expr: increase(muster_fenced_writes_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} tried to write after it lost the leadership"
          description: >-
            The writes were refused, and another leader has taken over. If this happens often, give the scheduler more
            CPU, or check whether the API server is too slow to renew the Lease.

      - alert: MusterObjectsUnreadable
        expr: max by (cluster, kind) (muster_mirror_unreadable_objects) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} objects of {{ $labels.kind }} cannot be parsed and are ignored"
          description: The scheduler's log names each object and what is wrong with it. Correct or delete those objects.

      - alert: MusterDocumentRefused
        expr: min by (cluster, kind, name) (muster_document_accepted) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} was refused"
          description: >-
            Its last accepted version stays in effect. Run `kubectl muster doctor` to see which field is wrong.

      - alert: MusterNodesLeftOut
        expr: max by (cluster) (muster_rejected_nodes) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Muster cannot place pods on {{ $value }} nodes
          description: >-
            The leader's log names the nodes and says why it ignores them. Correct the labels or ResourceSlices that it
            names.

      - alert: MusterNodesExcluded
        expr: max by (cluster, reason) (muster_excluded_nodes{reason=~"Unhealthy|NotReady|NoDevices"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} GPU nodes are excluded from new placements: {{ $labels.reason }}"
          description: >-
            `kubectl muster doctor` names the nodes, their faults and the remedies. Repair the nodes, or tell Muster to
            ignore a health signal that is wrong. Cordoned and tainted nodes do not raise this alert.

      - alert: MusterPrometheusFailing
        expr: max by (cluster) (muster_prometheus_failing) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Muster is not receiving GPU metrics, so it cannot detect idle or hung gangs
          description: >-
            `kubectl muster doctor` shows the error. Check the server at --prometheus, its credentials, and that it
            scrapes the GPU exporter. This alert cannot fire if the server that evaluates it is down itself.

      - alert: MusterDecisionLogEnded
        # A log can end before the first scrape, and stays ended for the term, so an increase would say too little.
        expr: muster_decision_logs_ended_total > 0 and on (cluster, instance) muster_leader == 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} could not write its decision log"
          description: >-
            Scheduling continues, but later decisions cannot be replayed. The volume of --audit-folder is full, stalled
            or not writable, or the log has outgrown the observer's volume (record.size). Repair the volume and restart
            this replica, which ends the alert.

  - name: muster-speed
    rules:
      - record: muster:long_turns:total
        expr: muster_turn_duration_seconds_count - ignoring (le) muster_turn_duration_seconds_bucket{le=~"5|5.0"}

      - alert: MusterLoopBlocked
        # One long iteration among many short ones changes no percentile.
        expr: increase(muster:long_turns:total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: An iteration of the control loop of {{ $labels.instance }} took more than 5 seconds
          description: >-
            Webhook calls to this replica timed out during that time, so pods may have bypassed the queue. Check whether
            the scheduler has enough CPU.

      - alert: MusterExtenderSlow
        expr: >-
          histogram_quantile(0.99, sum by (cluster, le, instance, verb)
          (rate(muster_extender_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The 99th percentile of the extender's {{ $labels.verb }} latency is {{ $value | humanizeDuration }}
          description: >-
            kube-scheduler waits for each response. Check muster_turn_duration_seconds and the scheduler's CPU usage.

      - alert: MusterTurnsSlow
        expr: histogram_quantile(0.99, sum by (cluster, le, instance) (rate(muster_turn_duration_seconds_bucket[5m]))) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Iterations of the control loop of {{ $labels.instance }} take {{ $value | humanizeDuration }}
          description: >-
            The extender and the webhook cannot respond during an iteration. Check whether the scheduler has enough CPU.

      - alert: MusterGangsBoundLate
        expr: >-
          histogram_quantile(0.99, sum by (cluster, le)
          (rate(muster_gang_bound_seconds_bucket{waited="false"}[10m]))) > 30
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Gangs that fit immediately are taking {{ $value | humanizeDuration }} to be bound
          description: >-
            muster_write_duration_seconds shows which stage of writing is slow. Any time beyond
            muster_gang_written_seconds is spent in kube-scheduler.

  - name: muster-capacity
    rules:
      - alert: MusterGangWaitsLong
        expr: max by (cluster, tenant) (muster_oldest_wait_seconds) > 86400
        labels:
          severity: info
        annotations:
          summary: A gang of tenant {{ $labels.tenant }} has been waiting for {{ $value | humanizeDuration }}
          description: >-
            Run `kubectl muster explain` on the gang, or read its GangPlacement, to see what it lacks.
            muster_waiting_gangs counts the waiting gangs by reason.

      - alert: MusterGangBlocked
        expr: max by (cluster, tenant, gang, blockers) (muster_blocked_gang) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Gang {{ $labels.gang }} cannot start until {{ $labels.blockers }} are gone
          description: >-
            The capacity that the gang needs is in use by services, or by gangs that have run for a week and are not
            expected to finish. Muster therefore reserves nothing for the gang. Stop or move those workloads, give them
            a time limit, let the gang preempt them, or add capacity.

      - alert: MusterPodAwaitsConsent
        expr: max by (cluster, lost_node, lost_pod_namespace, lost_pod) (muster_pod_awaiting_consent) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            The job of pod {{ $labels.lost_pod_namespace }}/{{ $labels.lost_pod }} is waiting for the unreachable node
            {{ $labels.lost_node }}
          description: >-
            The pod may still be running, so Muster does not replace it. Once you are sure that the machine is off, run
            `kubectl taint node {{ $labels.lost_node }} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute`. If a
            second copy of the pod is safe, run `kubectl annotate --overwrite -n {{ $labels.lost_pod_namespace }} pod
            {{ $labels.lost_pod }} muster.dev/safe-to-force-delete=true` instead.

      - alert: MusterFragmented
        expr: max by (cluster) (muster_fragmentation_ratio) > 0.25
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "{{ $value | humanizePercentage }} of the GPUs are free but unusable for the current workload"
          description: >-
            muster_domain_free_gpus_max shows the largest gang that still fits into one domain of each level. Consider
            the scoring preset packing, or --defragment execute.

      - alert: MusterSpansLost
        expr: sum by (cluster, instance) (increase(muster_tracing_spans_total{result!="exported"}[10m])) > 0
        for: 10m
        labels:
          severity: info
        annotations:
          summary: Traces of {{ $labels.instance }} have gaps
          description: >-
            The collector at --otlp-endpoint is refusing spans or is too slow. Check the collector, and that the
            NetworkPolicy allows its port.
