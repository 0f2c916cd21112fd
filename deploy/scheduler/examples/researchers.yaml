# Lets the group ml-researchers use `kubectl muster` on the gangs of the namespace ml. See docs/guides/install.md.
#
# The plugin reaches the scheduler through the API server's proxy. `whatif` needs the verb create.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: muster-proxy-ml, namespace: muster-system}
rules:
  - apiGroups: [""]
    resources: [services/proxy]
    resourceNames: ["https:muster-scheduler:webhook"]
    verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: muster-proxy-ml, namespace: muster-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-proxy-ml}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: Group, name: ml-researchers}
---
# It authenticates with a token of this account, and sees the gangs that the account may list.
apiVersion: v1
kind: ServiceAccount
metadata: {name: muster-reader, namespace: ml}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: muster-reader, namespace: ml}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects:
  - {kind: ServiceAccount, name: muster-reader, namespace: ml}
---
# The built-in role `edit` includes this permission too.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: muster-token, namespace: ml}
rules:
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [muster-reader]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: muster-token, namespace: ml}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-token}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: Group, name: ml-researchers}
