"""A policy that several tests compile."""

POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  tenants:
  - name: research
    principals: ["spiffe://example.org/ns/research/**"]
  - name: sales
    principals: ["system:serviceaccount:sales:*"]
  rules:
  - {name: no-drafts, when: request.model.endsWith("-draft"), effect: deny, reason: drafts are not served}
  - {name: leads, when: '"lead" in principal.claims.roles', priority: 10}
  - {name: research, when: principal.tenant == "research" && request.pool == "serving/llama"}
"""
