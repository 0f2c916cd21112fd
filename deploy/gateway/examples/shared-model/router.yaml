# The configuration of llm-d's router for docs/guides/shared-model.md. Requests wait in its queue while the servers are
# full or the pool has none. Higher priorities go first, and within one priority the tenants take turns.
apiVersion: llm-d.ai/v1
kind: EndpointPickerConfig
featureGates: [flowControl]
plugins:
  - type: round-robin-fairness-policy
  - type: active-request-scorer
  - type: concurrency-detector
    parameters: {maxConcurrency: 64} # for each server; the formula in scaled-object.yaml divides by the same number
schedulingProfiles:
  - name: default
    plugins: [{pluginRef: active-request-scorer}]
flowControl:
  # Muster sends the tenant as the request's fairness ID, which the router's default policy ignores.
  defaultPriorityBand: {fairnessPolicyRef: round-robin-fairness-policy}
  saturationDetector: {pluginRef: concurrency-detector}
  defaultRequestTTL: 10m # long enough for a new replica to load its model
