local PICKED = "x-gateway-destination-endpoint"

-- Envoy may not know the picked pod yet, and would then use any other, also another tenant's. It gets the hint's
-- endpoints to try next, and a key with which its last resort matches no server.
local function keep_to_hint(metadata, picked)
  local hint = (metadata:get("envoy.lb.subset_hint") or {})[PICKED .. "-subset"]
  if type(hint) ~= "table" then return end
  metadata:set("envoy.lb", PICKED, (picked == "" and "" or picked .. ",") .. table.concat(hint, ","))
  metadata:set("envoy.lb", "muster-hinted", true)
end

-- Notes that the picker chose an endpoint which Muster did not know when it allowed a request without a hint.
-- The next filter then has Muster confirm that endpoint.
function envoy_on_request(request)
  local metadata = request:streamInfo():dynamicMetadata()
  local decision = metadata:get("envoy.filters.http.ext_authz") or {}
  local function decided(name) return decision[name] or decision["x-muster-" .. name] or "" end -- gRPC, or HTTP
  local known = decided("known")
  local picked = tostring((metadata:get("envoy.lb") or {})[PICKED] or "")
  -- The access log needs the picker's own choice, which keep_to_hint extends.
  if picked ~= "" then metadata:set("muster.picker", "picked", picked) end
  local prefill = request:headers():get("x-llm-d-prefiller-host-port") or request:headers():get("x-prefiller-host-port")
  if prefill then metadata:set("muster.picker", "prefill", prefill) end
  if known == "" then return keep_to_hint(metadata, picked) end
  for endpoint in picked:gmatch("[^, ]+") do
    if not known:find("," .. endpoint .. ",", 1, true) then
      for _, name in ipairs({"decision", "tenant", "pool"}) do metadata:set("muster.unconfirmed", name, decided(name)) end
      metadata:set("muster.unconfirmed", "picked", picked)
      return
    end
  end
end
