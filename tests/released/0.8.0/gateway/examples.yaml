apiVersion: muster.dev/v1alpha1
kind: GatewayPolicyExamples
spec:
  examples:
  - name: research may chat
    principal: {id: "spiffe://example.org/ns/research/planner"}
    request: {path: /v1/chat, pool: ml/chat, model: llama}
    expect: {effect: allow, rule: chat, tenant: research}
  - name: nobody gets drafts
    request: {model: llama-draft}
    expect: {effect: deny, rule: no-drafts}
  - name: payments have their own rule
    request: {tool: pay}
    expect: {effect: allow, rule: pay}
