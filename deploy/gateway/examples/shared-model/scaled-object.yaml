# Scales the model of docs/guides/shared-model.md with KEDA. Put the address of your Prometheus into it.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {name: chat, namespace: ml}
spec:
  scaleTargetRef: {name: chat}
  minReplicaCount: 0
  advanced:
    scalingModifiers:
      formula: min(load / 64, capacity) # 64 is maxConcurrency in router.yaml
      target: "1"
    horizontalPodAutoscalerConfig:
      behavior: {scaleDown: {stabilizationWindowSeconds: 300}}
  triggers:
    - type: prometheus
      name: load
      metadata:
        serverAddress: "http://prometheus-operated.monitoring:9090"
        query: sum({__name__=~"llm_d_epp_(flow_control_queue_size|request_running)", model_name="llama"})
        threshold: "64"
        ignoreNullValues: "false" # missing metrics must not count as an idle model
    - type: external
      name: capacity
      metadata: {scalerAddress: "muster-scaler.muster-system:9455", workload: Deployment/chat}
      authenticationRef: {kind: ClusterTriggerAuthentication, name: muster-scaler}
