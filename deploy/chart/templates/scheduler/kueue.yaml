{{- $served := .Capabilities.APIVersions.Has "kueue.x-k8s.io/v1beta2/AdmissionCheck" }}
{{- if and (include "muster.schedules" .) (include "muster.chosen" (list .Values.kueue $served)) }}
{{- /* Whether Helm itself installs this: `helm template` looks nothing up, nor does Argo CD, which runs that. */}}
{{- $release := lookup "v1" "Namespace" "" "default" }}
{{- /* Queues keep a check that they name from being deleted, and Helm 3 creates no object twice: one that exists stays. */}}
{{- if not (and $served (lookup "kueue.x-k8s.io/v1beta2" "AdmissionCheck" "" "muster-placement")) }}
# Muster as an admission check: it reserves the devices of a Workload before the pods exist.
#
# Name the check in a ClusterQueue:
#
#   spec:
#     admissionChecksStrategy:
#       admissionChecks:
#       - {name: muster-placement}
#
# Where several flavours of a queue have devices and only some are Muster's, add onFlavors: [the flavour].
# Kueue counts devices of claims when its configuration maps their class (resources.deviceClassMappings).
apiVersion: kueue.x-k8s.io/v1beta2
kind: AdmissionCheck
metadata:
  name: muster-placement
  {{- if $release }}
  annotations:
    # A hook is no part of the release. Helm can't upgrade a release with a kind that has left the cluster, as Kueue's may.
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: hook-failed
  {{- end }}
spec:
  controllerName: muster.dev/placement
{{- end }}
---
# What the check needs beyond rbac.yaml, which lets the scheduler read Kueue's objects: it writes two statuses.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scheduler-kueue
rules:
- apiGroups: [kueue.x-k8s.io]
  resources: [workloads/status, admissionchecks/status]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler-kueue
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: muster-scheduler-kueue}
subjects:
- {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-scheduler}
{{- end }}
