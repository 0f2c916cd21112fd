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
