# A department with two teams, and a tenant beside it. See docs/guides/teams.md.
apiVersion: muster.dev/v1alpha1
kind: Tenant
metadata: {name: sciences}
spec:
  quotas: [{nominal: 50%}]
---
apiVersion: muster.dev/v1alpha1
kind: Tenant
metadata: {name: biology}
spec:
  parent: sciences
  weight: 2
  quotas: [{nominal: 25%}]
---
apiVersion: muster.dev/v1alpha1
kind: Tenant
metadata: {name: physics}
spec:
  parent: sciences
---
apiVersion: muster.dev/v1alpha1
kind: Tenant
metadata: {name: products}
spec:
  namespaces: [chat, search]
  quotas:
    - {gpuModel: H100-SXM5-80GB, nominal: 16, borrowingLimit: 8, lendingLimit: 8}
