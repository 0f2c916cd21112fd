# Muster behind Envoy Gateway 1.9: a route to the model servers of an InferencePool, and one to an MCP server.
# docs/reference/gateway-attach.md explains what to change. It expects
#   - Muster's chart in muster-system, with gateway.enabled;
#   - Envoy Gateway with config.envoyGateway.extensionApis.enableEnvoyPatchPolicy=true;
#   - in namespace ml: pods with the label app=chat, and the TLS Secret agents-tls;
#   - the InferencePool chat and the Service chat-epp, which the chart of llm-d's router creates;
#   - for the route `tools`, the Service tools.
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: muster
spec:
  controllerName: gateway.envoyproxy.io/gatewayclass-controller
  parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, namespace: ml, name: agents}
---
# Muster charges GPU time and tokens from this access log. Without it no budget can refuse.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyProxy
metadata: {name: agents, namespace: ml}
spec:
  # Envoy needs a key if it verifies client certificates or tokens; see docs/reference/gateway-identity.md.
  # provider:
  #   type: Kubernetes
  #   kubernetes:
  #     envoyDeployment:
  #       container:
  #         env: [{name: MUSTER_GATEWAY_KEY, valueFrom: {secretKeyRef: {name: muster-gateway-key, key: key}}}]
  telemetry:
    accessLog:
      settings:
        - type: Route
          sinks:
            - type: ALS
              als:
                type: HTTP
                backendRefs: [{namespace: muster-system, name: muster-gateway-replicas, port: 9450}]
                backendSettings:
                  healthCheck: {active: {type: GRPC}, panicThreshold: 1}
                  # Without pings, the log would stay with a hung replica.
                  http2: {connectionKeepalive: {interval: 5s, timeout: 4s}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: agents, namespace: ml}
spec:
  gatewayClassName: muster
  listeners:
    - name: https
      protocol: HTTPS
      port: 443
      tls: {certificateRefs: [{name: agents-tls}]}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: ClientTrafficPolicy
metadata: {name: agents, namespace: ml}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: agents}]
  headers:
    withUnderscoresAction: DropHeader
    # Pickers and servers believe these headers, so no client may set them. Tokens can't be counted in a compressed answer.
    earlyRequestHeaders:
      set: [{name: accept-encoding, value: identity}]
      remove:
        - test-epp-endpoint-selection
        - x-prefiller-host-port
        - x-encoder-hosts-ports
        - x-kv-cache-source-host-port
        - x-data-parallel-host-port
      removeOnMatch:
        - {type: Prefix, value: x-muster-}
        - {type: Prefix, value: x-gateway-}
        - {type: Prefix, value: x-llm-d-}
        - {type: Prefix, value: x-slo-}
  path: {escapedSlashesAction: KeepUnchanged}
  connection: {bufferLimit: 16Mi}
  timeout: {http: {streamIdleTimeout: 1h}}
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: gateways-of-ml, namespace: muster-system}
spec:
  from:
    - {group: gateway.envoyproxy.io, kind: SecurityPolicy, namespace: ml}
    - {group: gateway.envoyproxy.io, kind: EnvoyProxy, namespace: ml}
  to: [{group: "", kind: Service, name: muster-gateway-replicas}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {name: muster-gateway, namespace: muster-system}
spec:
  targetRefs: [{group: "", kind: Service, name: muster-gateway-replicas}]
  validation:
    hostname: muster-gateway.muster-system.svc
    caCertificateRefs: [{group: "", kind: ConfigMap, name: muster-gateway-ca}]
---
# Envoy Gateway routes to an InferencePool only with an extension, so the route names this Service.
apiVersion: v1
kind: Service
metadata: {name: chat, namespace: ml}
spec:
  selector: {app: chat}
  ports: [{name: http, port: 8000, protocol: TCP}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: chat
  namespace: ml
  annotations: {gateway.envoyproxy.io/muster-pool: ml/chat}
spec:
  parentRefs: [{name: agents}]
  rules:
    - matches: [{path: {type: PathPrefix, value: /v1}}]
      backendRefs: [{name: chat, port: 8000}]
      timeouts: {request: 0s}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: chat, namespace: ml}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: chat}]
  routingType: Service # so that the route stays while the pool has no pods
  circuitBreaker: {maxConnections: 100000, maxPendingRequests: 100000, maxParallelRequests: 100000}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyExtensionPolicy
metadata: {name: chat, namespace: ml}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: chat}]
  extProc:
    - backendRefs: [{name: chat-epp, port: 9002}]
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
metadata: {name: chat, namespace: ml}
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
        jsonPath: $..http_filters[?(@.name == 'envoy.filters.http.ext_proc/envoyextensionpolicy/ml/chat/extproc/0')]
        path: disabled
        value: false
    - type: type.googleapis.com/envoy.config.route.v3.RouteConfiguration
      name: ml/agents/https
      operation:
        op: replace
        jsonPath: $..typed_per_filter_config['envoy.filters.http.ext_proc/envoyextensionpolicy/ml/chat/extproc/0']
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
        jsonPath: $..http_filters[?(@.name == 'envoy.filters.http.ext_proc/envoyextensionpolicy/ml/chat/extproc/0')]
        value:
          name: muster-hint-chat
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
      name: httproute/ml/chat/rule/0
      operation:
        op: replace
        path: ""
        value:
          name: httproute/ml/chat/rule/0
          type: ORIGINAL_DST
          lb_policy: CLUSTER_PROVIDED
          original_dst_lb_config: {metadata_key: {key: envoy.lb, path: [{key: x-gateway-destination-endpoint}]}}
          connect_timeout: 5s
          circuit_breakers: {thresholds: [{max_connections: 100000, max_pending_requests: 100000, max_requests: 100000}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: tools, namespace: ml}
spec:
  parentRefs: [{name: agents}]
  rules:
    - matches:
        - path: {type: PathPrefix, value: /mcp}
        # Muster answers here where clients can log in.
        - path: {type: PathPrefix, value: /.well-known/oauth-protected-resource}
      backendRefs: [{name: tools, port: 8000}]
      timeouts: {request: 0s}
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata: {name: tools, namespace: ml}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: tools}]
  circuitBreaker: {maxConnections: 100000, maxPendingRequests: 100000, maxParallelRequests: 100000}
---
# One for the whole Gateway. Muster finds the pool from the request's model, or else from the route's annotation.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: SecurityPolicy
metadata: {name: agents, namespace: ml}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: agents}]
  extAuth:
    # These tell Muster that the gateway has the patches below.
    contextExtensions: [{name: muster, type: Value, value: v2}, {name: hint, type: Value, value: metadata}]
    includeRouteMetadata: true
    recomputeRoute: true
    grpc:
      backendRefs: [{namespace: muster-system, name: muster-gateway-replicas, port: 9450}]
      backendSettings:
        loadBalancer: {type: RoundRobin}
        healthCheck: {active: {type: GRPC}, panicThreshold: 1}
        circuitBreaker: {maxConnections: 100000, maxPendingRequests: 100000, maxParallelRequests: 100000, maxParallelRetries: 100000}
    bodyToExtAuth: {maxRequestBytes: 16777216}
    timeout: 30s
    statusOnError: 503
---
# What Envoy Gateway has no fields for.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: EnvoyPatchPolicy
metadata: {name: agents, namespace: ml}
spec:
  targetRef: {group: gateway.networking.k8s.io, kind: Gateway, name: agents}
  type: JSONPatch
  jsonPatches:
    # Long requests are charged while they run.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: add
        path: /filter_chains/0/filters/0/typed_config/access_log_options
        value: {access_log_flush_interval: 5s}
    # Envoy drops the entries of the access log that do not fit into this buffer, as when many requests end together.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: add
        jsonPath: $..access_log[?(@.name == 'envoy.access_loggers.http_grpc')]
        path: typed_config/common_config/buffer_size_bytes
        value: 16777216
    # Muster sees binary bodies unchanged.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: add
        jsonPath: $..with_request_body
        path: pack_as_bytes
        value: true
    # Envoy avoids a replica that is not ready. Envoy Gateway's own check omits the ALPN that a gRPC server demands.
    - type: type.googleapis.com/envoy.config.cluster.v3.Cluster
      name: securitypolicy/ml/agents/extauth/0
      operation: &health
        op: replace
        path: /health_checks/0
        value:
          grpc_health_check: {authority: muster-gateway.muster-system.svc}
          tls_options: {alpn_protocols: [h2]}
          interval: 1s
          no_traffic_interval: 1s
          timeout: 2s
          unhealthy_threshold: 2
          healthy_threshold: 1
    - type: type.googleapis.com/envoy.config.cluster.v3.Cluster
      name: accesslog_als_0_0
      operation: *health
    # If a replica fails, cannot decide, or is silent for max_interval, Envoy also asks another.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: replace
        jsonPath: $..http_filters[?(@.name == 'envoy.filters.http.ext_authz/securitypolicy/ml/agents')]
        path: typed_config/grpc_service
        value: &muster
          envoy_grpc: {cluster_name: securitypolicy/ml/agents/extauth/0, authority: muster-gateway.muster-system.svc}
          timeout: 30s
          initial_metadata:
            - {key: x-envoy-hedge-on-per-try-timeout, value: "true"}
            # With the key in the EnvoyProxy above:
            # - {key: x-muster-gateway-key, value: "%ENVIRONMENT(MUSTER_GATEWAY_KEY)%"}
          retry_policy:
            retry_on: connect-failure,refused-stream,reset,retriable-4xx,envoy-ratelimited
            num_retries: 3
            retry_back_off: {base_interval: 0.01s, max_interval: 3s}
            host_selection_retry_max_attempts: 16
            retry_host_predicate:
              - name: other-replica
                typed_config:
                  "@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
    # Each request gets an ID, so that a repeated check counts once. Without it, Muster allows nothing.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: add
        path: /filter_chains/0/filters/0/typed_config/http_filters/0
        value:
          name: muster-request
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
            mutations:
              request_mutations: [{append: {header: {key: x-muster-request, value: "%UNIQUE_ID%"}}}]
    # The pool that answers is the pool that was authorised.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: add
        jsonPath: $..http_filters[?(@.name == 'envoy.filters.http.router')]
        value:
          name: envoy-gateway
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
            clear_route_cache: false
            default_source_code:
              inline_string: |
                -- Runs after every filter that can change the route. It refuses a request whose route does not lead to the pool that
                -- Muster authorised. Envoy shows a script only the route's metadata under its filter's name, hence "envoy-gateway".
                local PICKED = "x-gateway-destination-endpoint"
                local UNCHECKED = "Muster was not asked about this route; if it has its own SecurityPolicy, set mergeType: StrategicMerge there"
                local OTHER_POOL = "the route does not lead to the pool that was authorised; see its annotation muster-pool"

                local function route_pool(request)
                  for _, resource in ipairs(request:route():metadata():get("resources") or {}) do
                    local pool = (resource.annotations or {})["muster-pool"]
                    if pool and pool ~= "-" then return pool end
                  end
                  return ""
                end

                -- A route's own SecurityPolicy replaces that of the Gateway, and with it the check. Without a route, Envoy answers 404.
                local function is_unchecked(request)
                  local decision = request:streamInfo():dynamicMetadata():get("envoy.filters.http.ext_authz") or {}
                  return not decision.decision and request:route():metadata():get("resources") ~= nil
                end

                local function is_allowed(request)
                  if is_unchecked(request) then return false, UNCHECKED end
                  local metadata, headers = request:streamInfo():dynamicMetadata(), request:headers()
                  local decision = metadata:get("envoy.filters.http.ext_authz") or {}
                  if (decision.pool or "") ~= route_pool(request) then return false end
                  headers:remove("x-muster-known")
                  headers:remove("x-muster-endpoints")
                  local picked = tostring((metadata:get("envoy.lb") or {})[PICKED] or ""):match("[^, ]+")
                  if not picked then return true end
                  metadata:set("envoy.lb", PICKED, picked) -- the cluster takes a single address, and uses no other
                  metadata:set("envoy.lb", PICKED .. "-served", picked)
                  local prefill = headers:get("x-llm-d-prefiller-host-port") or headers:get("x-prefiller-host-port")
                  if prefill then metadata:set("muster.picker", "prefill", prefill) end
                  -- The next filter has Muster confirm an endpoint that the decision did not list.
                  local listed = decision.endpoints and "," .. table.concat(decision.endpoints, ",") .. "," or decision.known or ""
                  if not listed:find("," .. picked .. ",", 1, true) then
                    for _, name in ipairs({"decision", "tenant", "pool"}) do metadata:set("muster.unconfirmed", name, decision[name] or "") end
                    metadata:set("muster.unconfirmed", "picked", picked)
                  end
                  return true
                end

                function envoy_on_request(request)
                  local ran, allowed, problem = pcall(is_allowed, request) -- Envoy would let a request pass after an error
                  if not (ran and allowed) then
                    request:respond({[":status"] = "403", ["content-type"] = "application/json"},
                      '{"error": {"code": "denied", "message": "' .. (problem or OTHER_POOL) .. '"}}')
                  end
                end
    # Muster confirms a pod that has started while the request waited in the picker.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: add
        jsonPath: $..http_filters[?(@.name == 'envoy.filters.http.router')]
        value:
          name: muster-confirmation
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
            transport_api_version: V3
            stat_prefix: confirmation
            grpc_service: *muster
            filter_enabled_metadata: {filter: muster.unconfirmed, path: [{key: picked}], value: {present_match: true}}
            metadata_context_namespaces: [muster.unconfirmed]
            status_on_error: {code: ServiceUnavailable}
    # Tokens are counted.
    - type: type.googleapis.com/envoy.config.listener.v3.Listener
      name: ml/agents/https
      operation:
        op: add
        path: /filter_chains/0/filters/0/typed_config/http_filters/0
        value:
          name: muster-tokens
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
            default_source_code:
              inline_string: |
                -- Notes the token usage of a response for Muster's access log. The response streams through; nothing is buffered.
                -- Only the fields listed here are read, and only at these places. Any other object may come from the client or the
                -- model. An array has the shape of its elements.
                local TEXT, CHUNK, INDEX, FINISH, RESULT_TYPE = 1, 2, 3, 4, 5
                local USAGE = {
                  prompt_tokens = "prompt", completion_tokens = "completion", total_tokens = "total", seconds = "seconds",
                  input_tokens = "input", output_tokens = "output", image_tokens = "images",
                  cache_read_input_tokens = "cache_read", cache_creation_input_tokens = "cache_written",
                }
                local BLOCKS = {text = TEXT}
                local PLAIN = {
                  usage = USAGE, meta = {billed_units = USAGE},
                  text = TEXT, content = TEXT, output = {content = BLOCKS},
                  choices = {text = TEXT, message = {content = TEXT}},
                }
                local CHOICE = {index = INDEX, finish_reason = FINISH}
                local EVENT = {usage = USAGE, message = {usage = USAGE}, response = {usage = USAGE}, choices = CHOICE, delta = CHUNK}
                -- An approved MCP call gets another round only if its server requests input.
                PLAIN.result, EVENT.result = {resultType = RESULT_TYPE}, {resultType = RESULT_TYPE}
                -- llama.cpp counts each choice by itself. On its own routes, a choice is an object at the top level.
                local TIMINGS = {prompt_n = "input", cache_n = "cache_read", predicted_n = "output"}
                for _, top in ipairs({PLAIN, EVENT}) do
                  top.timings, top.index, top.stop_type = TIMINGS, INDEX, FINISH
                  top.tokens_evaluated, top.tokens_predicted = "prompt", "completion"
                end

                local NEWLINE, QUOTE, COLON, BACKSLASH, OPEN, CLOSE, LIST, ZERO, NINE, SPACE, D = ('\n":\\{}[09 d'):byte(1, -1)
                local LONGEST_KEY = 32
                local byte, find, max = string.byte, string.find, math.max

                -- A stream may state its usage several times, or in parts. The counts never decrease.
                local function end_usage(s)
                  local n, counts = s.numbers, s.counts
                  s.numbers = {}
                  local output = n.completion or n.output or 0
                  local input = n.prompt or (n.input or 0) + (n.cache_read or 0) + (n.cache_written or 0) + (n.images or 0)
                  if input == 0 then input = max(0, (n.total or 0) - output) end
                  counts.seconds = n.seconds or counts.seconds
                  if input + output > 0 then
                    s.most_input, s.most_output = max(input, s.most_input), max(output, s.most_output)
                    counts.input, counts.output = s.most_input, s.most_output
                    counts.later, counts.partial = 0, s.path[s.depth] == EVENT.message and 1 or 0
                    s.has_usage, s.input, s.output = true, input, output
                  end
                end

                -- A usage beside a choice is that of this choice so far. Choices with equal input are taken to share their prompt.
                local function add_choice(s)
                  local all, counts = s.choices, s.counts
                  local before = all.outputs[s.index]
                  if not before then
                    all.count = all.count + 1
                    if not all.inputs[s.input] then all.inputs[s.input], all.input = true, all.input + s.input end
                  end
                  all.outputs[s.index], all.output = s.output, all.output + s.output - (before or 0)
                  counts.input, counts.output, counts.partial = max(counts.input, all.input), max(counts.output, all.output), 1
                end

                local function end_event(s)
                  local counts = s.counts
                  if next(s.numbers) then end_usage(s) end
                  if s.has_timings and s.has_usage then
                    s.index = s.index or s.last_index -- the counts may follow their choice in an event of their own
                    if s.listed > 1 then counts.output, counts.partial = s.output * s.listed, 1 end -- only the first is counted
                  end
                  s.last_index = s.index
                  if s.index and s.has_usage then add_choice(s) end
                  if s.has_finished and s.choices.count == 1 then counts.partial = 0 end
                  if s.is_chunk and not s.has_usage then
                    if counts.later then counts.later = counts.later + 1 else counts.chunks = (counts.chunks or 0) + 1 end
                  end
                  s.is_chunk, s.has_usage, s.has_timings, s.index = false, false, false, nil
                end

                -- Reads a string up to its next quote, or to the end of the text. Returns where to continue.
                local function read_string(s, text, at)
                  local stop = find(text, '"', at, true) or #text + 1
                  local before = stop - 1
                  while before >= at and byte(text, before) == BACKSLASH do before = before - 1 end
                  local is_escaped = (stop - before) % 2 == 0
                  if s.foreign == 0 then
                    if s.shape == TEXT then s.counts.text = (s.counts.text or 0) + stop - at end
                    if s.shape == FINISH and stop > at then s.has_finished = true end
                    s.word = #s.word + stop - at <= LONGEST_KEY and s.word .. text:sub(at, stop - 1) or "?"
                  end
                  if is_escaped then return stop + 1 end
                  if stop > #text then return stop end
                  s.in_string = false
                  if s.shape == RESULT_TYPE and s.word == "input_required" then s.counts.paused = 1 end
                  return stop + 1
                end

                -- Reads a byte of a listed object that is not in a string.
                local function read_sign(s, sign)
                  local shape = s.shape
                  if sign == COLON and s.depth > 0 then
                    s.shape = s.path[s.depth][s.word]
                    if s.shape == CHUNK or s.shape == CHOICE then s.is_chunk = true end
                    if s.shape == INDEX then s.index = 0 elseif s.shape == TIMINGS then s.has_timings = true end
                  elseif sign == CLOSE and s.depth > 0 then
                    s.shape, s.depth = s.path[s.depth], s.depth - 1
                    if s.shape == USAGE or s.shape == TIMINGS then end_usage(s) elseif s.depth == 0 then end_event(s) end
                  elseif type(shape) == "table" then
                    if sign == OPEN then
                      s.depth, s.shape = s.depth + 1, nil
                      s.path[s.depth] = shape
                      if shape == USAGE or shape == TIMINGS then s.numbers = {} elseif shape == CHOICE then s.index = 0 end
                      if shape == PLAIN.choices then s.listed = s.listed + 1 end
                    end
                  elseif sign == LIST and shape == TEXT and s.depth == 1 and s.word == "content" then
                    s.shape = BLOCKS
                  elseif sign == OPEN then
                    s.foreign = 1
                  elseif type(shape) == "string" and sign >= ZERO and sign <= NINE then
                    s.numbers[shape] = (s.numbers[shape] or 0) * 10 + sign - ZERO
                  elseif shape == INDEX and sign >= ZERO and sign <= NINE then
                    s.index = s.index * 10 + sign - ZERO
                  elseif sign > SPACE then
                    s.shape = nil
                  end
                end

                local function read(s, text)
                  local at, size = s.first, #text
                  while at <= size do
                    if s.in_string then
                      at = read_string(s, text, at)
                    else
                      local sign = byte(text, at)
                      at = at + 1
                      if s.is_stream and sign == NEWLINE then
                        s.line = "new"
                      elseif s.line ~= "data" then -- of the fields of a server-sent event, only `data` begins with d
                        s.line = s.line == "new" and sign == D and "data" or "other"
                      elseif sign == QUOTE then
                        s.in_string, s.word = true, ""
                      elseif s.foreign == 0 then
                        read_sign(s, sign)
                      elseif sign == OPEN then
                        s.foreign = s.foreign + 1
                      elseif sign == CLOSE then
                        s.foreign = s.foreign - 1
                      else -- a short loop for the many numbers of embeddings
                        while at <= size and byte(text, at) >= SPACE and byte(text, at) < OPEN and byte(text, at) ~= QUOTE do
                          at = at + 1
                        end
                      end
                    end
                  end
                  s.first = at - size -- 2 if the text ends with the backslash of an escape
                end

                function envoy_on_response(response)
                  local headers = response:headers()
                  local kind = (headers:get("content-type") or ""):lower():match("^[^; ]*")
                  local is_stream = kind == "text/event-stream"
                  local is_json = is_stream or kind:sub(-4) == "json"
                  local is_readable = (headers:get("content-encoding") or "identity"):lower() == "identity"
                  -- `path` has the shapes of the open listed objects, `shape` is that of the next value, and `foreign` counts the open
                  -- objects that are not listed.
                  local s = {
                    path = {}, depth = 0, shape = is_stream and EVENT or PLAIN, foreign = 0, word = "", first = 1, counts = {},
                    is_stream = is_stream, line = is_stream and "new" or "data", in_string = false, is_chunk = false, has_usage = false,
                    most_input = 0, most_output = 0, choices = {count = 0, input = 0, output = 0, inputs = {}, outputs = {}},
                    numbers = {}, listed = 0,
                  }
                  local noted = {}
                  local function note()
                    for key, value in pairs(s.counts) do
                      if value ~= (noted[key] or 0) then
                        noted[key] = value
                        response:streamInfo():dynamicMetadata():set("muster.usage", key, value)
                      end
                    end
                  end
                  response:streamInfo():dynamicMetadata():set("muster.usage", "chunks", 0)
                  if is_readable and (is_json or kind:sub(1, 5) == "text/") then
                    for chunk in response:bodyChunks() do
                      local size = chunk:length()
                      if is_json then read(s, chunk:getBytes(0, size)) else s.counts.text = (s.counts.text or 0) + size end
                      note() -- at each chunk, because the script ends when the client disconnects
                    end
                  else
                    read(s, headers:get("metadata") or "") -- where vLLM states the usage of binary embeddings
                    note()
                  end
                end
