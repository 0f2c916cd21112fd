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
- {kind: ServiceAccount, namespace: muster-system, name: muster-scheduler}
---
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
spec:
  controllerName: muster.dev/placement
