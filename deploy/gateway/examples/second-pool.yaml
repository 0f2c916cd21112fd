# A second pool behind the URL of envoy-gateway.yaml. List its models in the policy, under the pool ml/code.
# It expects pods with the label app=code, and llm-d's router, whose chart creates the InferencePool code and the
# Service code-epp.
---
# Envoy Gateway routes to an InferencePool only with an extension, so the route names this Service.
apiVersion: v1
kind: Service
metadata: {name: code, namespace: ml}
spec:
  selector: {app: code}
  ports: [{name: http, port: 8000, protocol: TCP}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: code
  namespace: ml
  annotations: {gateway.envoyproxy.io/muster-pool: ml/code}
spec:
  parentRefs: [{name: agents}]
  rules:
    # Muster sets this header from the request's model, and no client can.
    - matches: [{path: {type: PathPrefix, value: /v1}, headers: [{name: x-muster-pool, value: ml/code}]}]
      backendRefs: [{name: code, port: 8000}]
      timeouts: {request: 0s}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: code, namespace: ml}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: code}]
  routingType: Service # so that the route stays while the pool has no pods
  circuitBreaker: {maxConnections: 100000, maxPendingRequests: 100000, maxParallelRequests: 100000}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyExtensionPolicy
metadata: {name: code, namespace: ml}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: code}]
  extProc:
    - backendRefs: [{name: code-epp, port: 9002}]
      backendSettings:
        circuitBreaker: {maxConnections: 100000, maxPendingRequests: 100000, maxParallelRequests: 100000}
      metadata:
        accessibleNamespaces: [envoy.lb.subset_hint, envoy.lb]
        writableNamespaces: [envoy.lb]
      messageTimeout: 5s
      statusOnError: 503
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyPatchPolicy
metadata: {name: code, namespace: ml}
spec:
  targetRef: {group: gateway.networking.k8s.io, kind: Gateway, name: agents}
  type: JSONPatch
  jsonPatches:
    # Envoy selects a request's filters before the model is known. So every request passes the picker's filter, which
    # acts only if the final route is this pool's.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: replace
        jsonPath: $..http_filters[?(@.name == 'envoy.filters.http.ext_proc/envoyextensionpolicy/ml/code/extproc/0')]
        path: disabled
        value: false
    - type: type.googleapis.com/envoy.config.route.v3.RouteConfiguration
      name: ml/agents/https
      operation:
        op: replace
        jsonPath: $..typed_per_filter_config['envoy.filters.http.ext_proc/envoyextensionpolicy/ml/code/extproc/0']
        value:
          "@type": type.googleapis.com/envoy.extensions.filters.http.ext_proc.v3.ExtProcPerRoute
          overrides:
            processing_mode:
              request_header_mode: SEND
              request_body_mode: FULL_DUPLEX_STREAMED
              request_trailer_mode: SEND
              response_header_mode: SEND
              response_body_mode: FULL_DUPLEX_STREAMED
              response_trailer_mode: SEND
    # If some endpoints must not serve a request, the picker gets the list of the others.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: add
        jsonPath: $..http_filters[?(@.name == 'envoy.filters.http.ext_proc/envoyextensionpolicy/ml/code/extproc/0')]
        value:
          name: muster-hint-code
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
            default_source_code:
              inline_string: |
                function envoy_on_request(request)
                  local metadata = request:streamInfo():dynamicMetadata()
                  local endpoints = (metadata:get("envoy.filters.http.ext_authz") or {}).endpoints
                  if endpoints then metadata:set("envoy.lb.subset_hint", "x-gateway-destination-endpoint-subset", endpoints) end
                end
    # Envoy sends a request to the pod that Muster has confirmed, even if that pod has only just started.
    - type: type.googleapis.com/envoy.config.cluster.v3.Cluster
      name: httproute/ml/code/rule/0
      operation:
        op: replace
        path: ""
        value:
          name: httproute/ml/code/rule/0
          type: ORIGINAL_DST
          lb_policy: CLUSTER_PROVIDED
          original_dst_lb_config: {metadata_key: {key: envoy.lb, path: [{key: x-gateway-destination-endpoint}]}}
          connect_timeout: 5s
          circuit_breakers: {thresholds: [{max_connections: 100000, max_pending_requests: 100000, max_requests: 100000}]}
