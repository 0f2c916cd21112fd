# The policy of docs/guides/shared-model.md. Replace each key's entry with the one that `muster-gateway api-key NAME` prints.
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  trust:
    apiKeys:
      - {name: planner, sha256: "1111111111111111111111111111111111111111111111111111111111111111"}
      - {name: on-call, sha256: "2222222222222222222222222222222222222222222222222222222222222222"}
  tenants:
    - {name: research, principals: ["api-key:planner"], budget: {gpuHours: 500, over: refuse}}
    - {name: support, principals: ["api-key:on-call"], budget: {gpuHours: 100, over: warn}}
  pools:
    - {name: ml/chat, models: [llama], callers: [research, support]}
  rules:
    - {name: urgent, when: principal.id == "api-key:on-call", objective: urgent}
    - {name: teams, when: principal.tenant != ""}
