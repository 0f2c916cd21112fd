-- Notes that the picker chose an endpoint which Muster did not know when it allowed a request without a hint.
-- The next filter then has Muster confirm that endpoint.
function envoy_on_request(request)
  local metadata = request:streamInfo():dynamicMetadata()
  local decision = metadata:get("envoy.filters.http.ext_authz") or {}
  local function decided(name) return decision[name] or decision["x-muster-" .. name] or "" end -- gRPC, or HTTP
  local known = decided("known")
  if known == "" then return end
  local picked = tostring((metadata:get("envoy.lb") or {})["x-gateway-destination-endpoint"] or "")
  for endpoint in picked:gmatch("[^, ]+") do
    if not known:find("," .. endpoint .. ",", 1, true) then
      for _, name in ipairs({"decision", "tenant", "pool"}) do metadata:set("muster.unconfirmed", name, decided(name)) end
      metadata:set("muster.unconfirmed", "picked", picked)
      return
    end
  end
end
