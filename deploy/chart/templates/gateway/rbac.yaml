{{- if (.Values.gateway).enabled }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-gateway
  namespace: {{ .Release.Namespace }}
  {{- with .Values.gateway.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
# What the endpoints of pools depend on, and what scheduler and driver decided.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-gateway
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  - apiGroups: [inference.networking.k8s.io, inference.networking.x-k8s.io]
    resources: [inferencepools]
    verbs: [get, list, watch]
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims, resourceslices, devicetaintrules]
    verbs: [get, list, watch]
  - apiGroups: [muster.dev]
    resources: [gangplacements]
    verbs: [get, list, watch]
  # Checks the tokens of scrapers.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  # Compares the objects of `policy manifests` with the policy, and updates those of its requirements.
  - apiGroups: [admissionregistration.k8s.io]
    resources:
      - mutatingadmissionpolicies
      - mutatingadmissionpolicybindings
      - mutatingwebhookconfigurations
      - validatingadmissionpolicies
      - validatingadmissionpolicybindings
      - validatingwebhookconfigurations
    verbs: [list]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingwebhookconfigurations]
    resourceNames: [muster-gateway-requirements]
    verbs: [patch]
  # A webhook answers only while it is registered.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    resourceNames: [muster-serving-pools, muster-gateway-requirements, muster-gateway-approvals]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-gateway
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: muster-gateway}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-gateway}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-gateway
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [muster.dev]
    resources: [approvals]
    verbs: [get, list, watch, create, patch, delete] # patch: counts the uses
  # Keys and signatures that the policy takes from ConfigMaps of this namespace.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [muster-gateway-accounts, muster-gateway-ca]
    verbs: [update]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [muster-gateway-keys]
    verbs: [get, update]
  {{- if eq .Values.certificates.source "muster" }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [muster-gateway-tls]
    verbs: [get, update]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-gateway
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-gateway}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-gateway}
{{- if eq .Values.certificates.source "muster" }}
---
# Empty: muster-gateway fills it and renews what is in it. A right to create can't be given for one name.
apiVersion: v1
kind: Secret
metadata:
  name: muster-gateway-tls
  namespace: {{ .Release.Namespace }}
type: Opaque
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-gateway-certificates
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    resourceNames: [muster-serving-pools, muster-gateway-requirements, muster-gateway-approvals]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-gateway-certificates
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: muster-gateway-certificates}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-gateway}
{{- end }}
{{- end }}
