{{- if include "muster.hasDriver" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-dra-driver
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-dra-driver
rules:
  # Slices of its own node; which node that is, is policy.yaml's part.
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices]
    verbs: [list, watch, create, update, delete]
  # Claims of the node's pods, and all those of the node after a lost checkpoint.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims]
    verbs: [get, list]
  # status.devices by server-side apply. From 1.36 the API server asks for the second rule too, and only for devices
  # that are allocated on the node to which the token is bound.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims/status]
    verbs: [patch]
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims/driver]
    resourceNames: [gpu.muster.dev]
    verbs: ["associated-node:patch"]
  # Whether a device plugin or another driver serves its node, or their pods remain. It asks for its own node and that node's
  # pods only, but RBAC can't limit a read to a node. Also the node's UID, which owns the slices.
  - apiGroups: [""]
    resources: [nodes, pods]
    verbs: [get, list, watch]
  # The tenant label, for metrics, and whether the owner of an IMEX channel still exists.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # Checks the tokens of scrapers.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-dra-driver
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-dra-driver
subjects:
  - kind: ServiceAccount
    name: muster-dra-driver
    namespace: {{ .Release.Namespace }}
---
# Empty: the drivers record the IMEX channel of each namespace here.
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-imex-channels
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-imex-channels
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [muster-imex-channels]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-imex-channels
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-imex-channels}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-dra-driver}
---
# Events about a node are written to the namespace default.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-dra-driver
  namespace: default
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-dra-driver
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: muster-dra-driver
subjects:
  - kind: ServiceAccount
    name: muster-dra-driver
    namespace: {{ .Release.Namespace }}
{{- end }}
