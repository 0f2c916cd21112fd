function envoy_on_request(request)
  local metadata = request:streamInfo():dynamicMetadata()
  local endpoints = (metadata:get("envoy.filters.http.ext_authz") or {}).endpoints
  if endpoints then metadata:set("envoy.lb.subset_hint", "x-gateway-destination-endpoint-subset", endpoints) end
end
