# A worker cluster of MultiKueue: a queue with Muster's check, and the account with which the manager uses it.
apiVersion: kueue.x-k8s.io/v1beta2
kind: ResourceFlavor
metadata: {name: shared-gpus}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: ClusterQueue
metadata: {name: shared-gpus}
spec:
  namespaceSelector: {}
  admissionChecksStrategy:
    admissionChecks:
      - {name: muster-placement}
  resourceGroups:
    - coveredResources: [cpu, memory, nvidia.com/gpu]
      flavors:
        - name: shared-gpus
          resources:
            - {name: cpu, nominalQuota: 256}
            - {name: memory, nominalQuota: 2Ti}
            - {name: nvidia.com/gpu, nominalQuota: 32}
---
# It has the same namespace and name on the manager.
apiVersion: kueue.x-k8s.io/v1beta2
kind: LocalQueue
metadata: {name: shared, namespace: ml}
spec:
  clusterQueue: shared-gpus
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: multikueue, namespace: kueue-system}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: multikueue
  namespace: kueue-system
  annotations: {kubernetes.io/service-account.name: multikueue}
---
# The manager watches all namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: multikueue-reader}
rules:
  - {apiGroups: [kueue.x-k8s.io], resources: [workloads], verbs: [get, list, watch]}
  - {apiGroups: [batch], resources: [jobs], verbs: [get, list, watch]}
  - {apiGroups: [jobset.x-k8s.io], resources: [jobsets], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: multikueue-reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: multikueue-reader}
subjects:
  - {kind: ServiceAccount, namespace: kueue-system, name: multikueue}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: multikueue-writer}
rules:
  - {apiGroups: [kueue.x-k8s.io], resources: [workloads], verbs: [create, update, patch, delete]}
  - {apiGroups: [kueue.x-k8s.io], resources: [workloads/status], verbs: [update, patch]}
  - {apiGroups: [batch], resources: [jobs], verbs: [create, delete]}
  - {apiGroups: [jobset.x-k8s.io], resources: [jobsets], verbs: [create, delete]}
---
# It writes only where it has such a binding.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: multikueue-writer, namespace: ml}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: multikueue-writer}
subjects:
  - {kind: ServiceAccount, namespace: kueue-system, name: multikueue}
