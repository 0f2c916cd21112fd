{{- $when := include "muster.schedules" . | empty | ternary "" "pre-delete" }}
{{- if and (include "muster.observes" .) .Release.IsUpgrade }}
{{- /* Only where a scheduler is being replaced, or nothing can be looked up: an observer's upgrades need no permission to write. */}}
{{- if or (lookup "apps/v1" "Deployment" .Release.Namespace "muster-scheduler") (not (lookup "v1" "Namespace" "" "default")) }}
{{- $when = "pre-upgrade" }}
{{- end }}
{{- end }}
{{- if $when }}
{{- $hook := dict "helm.sh/hook" $when "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
# Before Muster is uninstalled or goes back to observing: scheduler and driver stop, and no pod or queue waits for them
# afterwards. The ownership rules are Helm's to delete.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-leave
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-leave
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources:
      - mutatingwebhookconfigurations
      - validatingwebhookconfigurations
      - mutatingadmissionpolicies
      - validatingadmissionpolicies
    resourceNames: [muster-scheduler, muster-placement, muster-driver-upgrades, muster-queue, muster-serving-pools, muster-gateway-requirements, muster-gateway-approvals]
    verbs: [delete]
  # Each pool of the gateway has a binding of its own, with a number in its name.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingadmissionpolicybindings, validatingadmissionpolicybindings]
    verbs: [list, delete]
  {{- if include "muster.removesDriver" . }}
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices]
    verbs: [list, delete]
  {{- end }}
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims]
    verbs: [list]
  - apiGroups: [kueue.x-k8s.io]
    resources: [admissionchecks, clusterqueues, workloads]
    verbs: [list]
  - apiGroups: [kueue.x-k8s.io]
    resources: [clusterqueues, workloads/status]
    verbs: [get, patch]
  - apiGroups: [kueue.x-k8s.io]
    resources: [admissionchecks]
    resourceNames: [muster-placement]
    verbs: [delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, patch]
  # A job that the scheduler has suspended just before it stopped is resumed.
  {{- include "muster.operatorSuspensionRules" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-leave
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: muster-leave}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-leave}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-leave
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [deployments/scale]
    resourceNames: [muster-scheduler]
    verbs: [patch]
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [muster-dra-driver]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-leave
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-leave}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-leave}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: muster-leave
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml $hook | nindent 4 }}
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels:
        {{- include "muster.podLabels" (list . "muster-leave") | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      serviceAccountName: muster-leave
      {{- include "muster.client" (list . "leave") | nindent 6 }}
{{- end }}
