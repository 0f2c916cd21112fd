apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  trust:
    gateways: ["spiffe://example.org/gateway"]
    trustDomains:
    - {name: example.org, bundle: {workloadApi: "unix:/run/spire/agent.sock"}}
    apiKeys:
    - name: batch
      sha256: abababababababababababababababababababababababababababababababab
      groups: [researchers]
      expires: 2027-06-30
    issuers:
    - {issuer: "https://kubernetes.default.svc", kind: ServiceAccount, keys: {apiServer: true}, audiences: [muster]}
    - {issuer: "https://login.example.org", kind: User, keys: {configMap: ml/keys/jwks}, audiences: [muster]}
  tenants:
  - name: research
    principals: ["spiffe://example.org/ns/research/**"]
    tokensPerMinute: 6000
    budget: {tokens: 8000, gpuHours: 500, period: week, over: refuse}
  rules:
  - {name: pay, when: request.tool == "pay", approval: {validS: 600, uses: 2}}
  - {name: no-drafts, when: request.model.endsWith("-draft"), effect: deny, reason: drafts are not served}
  - name: chat
    when: principal.tenant == "research" && request.path.startsWith("/v1/")
    objective: interactive
    priority: -5
    rate: {requests: 50, perS: 10, burst: 60, each: tenant}
  pools:
  - {name: ml/chat, tenant: research, priorityClass: high, gpuHourCost: 2.5}
  - {name: ml/prefill}
  requirements:
  - {namespaces: ["ml-*"], knownIdentity: true, runtimeClasses: [kata]}
  degradation: {log: read-only, apiServerS: 300, identityProviderS: 7200, schedulerS: 120}
