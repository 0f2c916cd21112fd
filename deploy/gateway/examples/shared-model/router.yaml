# The configuration of llm-d's router for docs/guides/shared-model.md. Requests wait in its queue, by priority, while the
# servers are full or the pool has none.
apiVersion: llm-d.ai/v1
kind: EndpointPickerConfig
featureGates: [flowControl]
plugins:
  - type: active-request-scorer
  - type: concurrency-detector
    parameters: {maxConcurrency: 64} # for each server
schedulingProfiles:
  - name: default
    plugins: [{pluginRef: active-request-scorer}]
flowControl:
  saturationDetector: {pluginRef: concurrency-detector}
  defaultRequestTTL: 10m # long enough for a new replica to load its model
