{{- if include "muster.schedules" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-scheduler
  namespace: {{ .Release.Namespace }}
---
# Gangs are in all namespaces, so these rights are cluster-wide. None of them reads Secrets or makes pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scheduler
rules:
  # The fleet, and which namespaces are managed.
  - apiGroups: [""]
    resources: [nodes, namespaces]
    verbs: [list, watch]
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices, deviceclasses, resourceclaimtemplates, devicetaintrules]
    verbs: [list, watch]
  # Whether cluster-autoscaler runs.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [cluster-autoscaler-status]
    verbs: [get]
  # Where the volumes of pods can be used, how many a node can attach, and how much room their drivers have.
  - apiGroups: [""]
    resources: [persistentvolumeclaims, persistentvolumes]
    verbs: [list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses, csinodes, csidrivers, csistoragecapacities, volumeattachments]
    verbs: [list, watch]
  # Which kubelets reject pods whose GPUs they cannot align with a NUMA node.
  - apiGroups: [topology.node.k8s.io]
    resources: [noderesourcetopologies]
    verbs: [list, watch]
  # What the API server adds to the requests of pods that Kueue is about to admit.
  - apiGroups: [""]
    resources: [limitranges]
    verbs: [list, watch]
  # What keeps the missing pods of a gang from being made.
  - apiGroups: [""]
    resources: [resourcequotas]
    verbs: [list, watch]
  - apiGroups: [node.k8s.io]
    resources: [runtimeclasses]
    verbs: [list, watch]
  # What gangs are recognised by. The API server asks for the right before it says that it has no such kind.
  {{- include "muster.operatorRules" . | nindent 2 }}
  {{- include "muster.operatorStatusRules" . | nindent 2 }}
  # How many replicas a service wants, and so whether a terminating pod gets a replacement.
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [list, watch]
  - apiGroups: [extensions.agents.x-k8s.io]
    resources: [sandboxwarmpools]
    verbs: [list, watch]
  # The priority that a PodGroup of Volcano or KAI names.
  - apiGroups: [scheduling.k8s.io]
    resources: [priorityclasses]
    verbs: [list, watch]
  - apiGroups: [inference.networking.k8s.io]
    resources: [inferencepools]
    verbs: [list, watch]
  - apiGroups: [kueue.x-k8s.io]
    resources: [workloads, admissionchecks, clusterqueues, resourceflavors, topologies]
    verbs: [list, watch]
  # Pods are pinned and released (update), stamped by a new leader (patch), and evicted with a reason.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, update, patch, delete]
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  # The scheduler keeps a secret in the path of each of its webhooks, and their caBundle if it makes the certificates.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [muster-scheduler]
    verbs: [get, patch]
  # Pods are evicted as by kubectl drain. Of equal gangs the one leaves that breaks the fewest PodDisruptionBudgets.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch]
  # Claims get a finalizer and their devices. From 1.36 the API server asks for the last right too, for all claims at once.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims]
    verbs: [get, list, watch, update, patch]
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims/status, resourceclaims/binding]
    verbs: [update]
  # The record of each gang.
  - apiGroups: [muster.dev]
    resources: [gangplacements]
    verbs: [get, list, create, update, delete]
  - apiGroups: [muster.dev]
    resources: [gangplacements/status]
    verbs: [patch]
  # Administrators write these. The scheduler says in their status which version is in force.
  {{- include "muster.documentRules" . | nindent 2 }}
  # The override of a deleted workload has no owner that Kubernetes could collect it with.
  - apiGroups: [muster.dev]
    resources: [priorityoverrides]
    verbs: [delete]
  # Events are written beside what they are about.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-scheduler
subjects:
  - kind: ServiceAccount
    name: muster-scheduler
    namespace: {{ .Release.Namespace }}
---
# Who leads. A right to create can't be given for one name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-scheduler
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [muster-scheduler]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [muster-run-times, muster-accepted-documents, muster-usage]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-scheduler
  namespace: {{ .Release.Namespace }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: muster-scheduler
subjects:
  - kind: ServiceAccount
    name: muster-scheduler
    namespace: {{ .Release.Namespace }}
---
# Whoever may look at the pods of a namespace may read where its gangs are, or why they wait.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-placements-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [muster.dev]
    resources: [gangplacements]
    verbs: [get, list, watch]
---
# For those who steer the queue without being cluster administrators. It is bound to nobody, and part of no other role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-queue-admin
rules:
  - apiGroups: [muster.dev]
    resources: [queuestops, priorityoverrides]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [muster.dev]
    resources: [tenants, gangplacements]
    verbs: [get, list]
  # `stop` checks the spelling of a tenant, and `priority` finds a workload and its pods.
  - apiGroups: [""]
    resources: [namespaces, pods]
    verbs: [get, list]
  - apiGroups: [apps]
    resources: [deployments, replicasets, statefulsets]
    verbs: [get]
  {{- include "muster.operatorReaderRules" . | nindent 2 }}
  # `queue` and `explain` ask the scheduler, with a reader's token.
  - apiGroups: [""]
    resources: [services/proxy]
    resourceNames: ["https:muster-scheduler:webhook"]
    verbs: [get, create]
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [muster-reader]
    verbs: [create]
{{- end }}
{{- if include "muster.hasSchedulerRecords" . }}
---
# How long gangs ran: the leader writes it here, and the next one reads it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-run-times
  namespace: {{ .Release.Namespace }}
  {{- include "muster.kept" . | nindent 2 }}
---
# The last accepted version of each file of --quotas, --fabric and --policy, and why the present one is refused.
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-accepted-documents
  namespace: {{ .Release.Namespace }}
  {{- include "muster.kept" . | nindent 2 }}
---
# The account of GPU-hours.
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-usage
  namespace: {{ .Release.Namespace }}
  {{- include "muster.kept" . | nindent 2 }}
{{- end }}
