{{- if or (include "muster.schedules" .) (include "muster.observes" .) }}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-doctor
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-doctor
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
rules:
  - apiGroups: [""]
    # Pods show what remains of a device plugin on a node, and which other schedulers allocate devices.
    resources: [namespaces, nodes, pods]
    verbs: [list]
  - apiGroups: [muster.dev]
    resources: [gangplacements]
    verbs: [list]
  - apiGroups: [muster.dev]
    resources: {{ include "muster.documentResources" . }}
    verbs: [list]
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices, resourceclaims, devicetaintrules]
    verbs: [list]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [muster-scheduler]
    verbs: [get]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
    resourceNames: [muster-owned]
    verbs: [get]
  # Why a driver stands by, if only the driver can see it. A Role would do, but the chart writes nothing into `default`.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  {{- if include "muster.observes" . }}
  # A check that is left from mode=schedule would stop its queues.
  - apiGroups: [kueue.x-k8s.io]
    resources: [admissionchecks]
    verbs: [list]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-doctor
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: muster-doctor}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-doctor}
{{- if include "muster.schedules" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-doctor
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [muster-scheduler]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [muster-accepted-documents]
    verbs: [get]
  # The API server forwards the request as it calls the webhook.
  - apiGroups: [""]
    resources: [services/proxy]
    resourceNames: ["https:muster-scheduler:webhook"]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-doctor
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-doctor}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-doctor}
{{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: muster-doctor
  namespace: {{ .Release.Namespace }}
  {{- with .Values.podLabels }}
  labels: {{- toYaml . | nindent 4 }}
  {{- end }}
  # It stays for its log, until the next test.
  {{- $stays := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  annotations: {{- toYaml (merge $stays .Values.podAnnotations) | nindent 4 }}
spec:
  restartPolicy: Never
  serviceAccountName: muster-doctor
  {{- include "muster.client" (list . "doctor") | nindent 2 }}
{{- end }}
