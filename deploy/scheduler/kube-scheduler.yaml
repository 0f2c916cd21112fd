# The stock scheduler's configuration with Muster's extender: kube-scheduler --config=/etc/kubernetes/muster/scheduler.yaml
#
# kube-scheduler is on the host's network, where the names of Services mean nothing: put the Service's address into
# urlPrefix (kubectl -n muster-system get service muster-scheduler -o jsonpath={.spec.clusterIP}).
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection:
  kubeconfig: /etc/kubernetes/scheduler.conf
leaderElection:
  leaderElect: true
extenders:
  # Which node suits a pod that kube-scheduler gives GPUs itself, and who may be evicted for it: no gang is broken.
  - urlPrefix: https://10.96.0.100:9443
    filterVerb: filter
    prioritizeVerb: prioritize
    preemptVerb: preempt
    # As --extender-weight of the Deployment: the scores are made for it.
    weight: 13
    # Names of nodes are enough, Muster knows the rest.
    nodeCacheCapable: true
    # Muster down or slow: kube-scheduler goes on without it. What has a plan is pinned to its node anyway.
    ignorable: true
    httpTimeout: 2s
    enableHTTPS: true
    tlsConfig: &tls
      serverName: muster-scheduler.muster-system.svc
      caFile: /etc/kubernetes/muster/ca.crt
      certFile: /etc/kubernetes/muster/tls.crt
      keyFile: /etc/kubernetes/muster/tls.key
    # No other pod is asked about. Claims are in no container's resources, so the webhook marks pods with claims by a
    # request for 0 of muster.dev/scored, which every node has.
    managedResources:
      - name: muster.dev/scored
      - name: nvidia.com/gpu
  # Optional: no other pod may evict a part of a gang either. kube-scheduler then takes longer for every pod, and a more
  # important pod may stay Pending (docs/guides/extender.md). To have it, remove the first # of these lines.
  #- urlPrefix: https://10.96.0.100:9443
  #  preemptVerb: preempt
  #  nodeCacheCapable: true
  #  ignorable: true
  #  httpTimeout: 2s
  #  enableHTTPS: true
  #  tlsConfig: *tls
