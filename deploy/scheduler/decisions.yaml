# The scheduler sends its decision log to the observer's loopback address. The name of that pod is not known here.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-scheduler-decisions
  namespace: muster-system
rules:
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [get, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-scheduler-decisions
  namespace: muster-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-scheduler-decisions}
subjects:
  - {kind: ServiceAccount, namespace: muster-system, name: muster-scheduler}
