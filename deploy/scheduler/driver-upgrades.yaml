# Before NVIDIA's GPU Operator upgrades a node's GPU driver, it evicts the pods that name a resource nvidia.com/gpu*. The
# webhook adds a request for 0 of nvidia.com/gpu.muster to the pods that use Muster's GPUs. On Kubernetes 1.36 and later,
# this policy adds it to the pods that the webhook does not see.
#
# The policy cannot read claims, so the webhook removes the request from pods with other devices. The Operator cannot evict
# the pods of a DaemonSet, and would fail to upgrade their nodes.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: muster-driver-upgrades
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  # With what the server would add: Argo CD compares.
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: "*"}
    namespaceSelector:
      matchExpressions:
      - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, muster-system]}
  matchConditions:
  - name: has-claims
    expression: size(object.spec.?resourceClaims.orValue([])) > 0
  - name: is-not-of-a-daemonset
    expression: "!object.metadata.?ownerReferences.orValue([]).exists(owner, owner.kind == 'DaemonSet')"
  variables:
  - name: is_given
    expression: >-
      object.spec.?schedulerName.orValue('') == 'muster'
      || namespaceObject.metadata.?labels[?'muster.dev/managed'].orValue('') == 'true'
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: >-
        ['limits', 'requests'].map(field, variables.is_given,
        (field == 'limits' ? has(object.spec.containers[0].resources.limits) : has(object.spec.containers[0].resources.requests))
        ? JSONPatch{op: 'add', path: '/spec/containers/0/resources/' + field + '/nvidia.com~1gpu.muster', value: '0'}
        : JSONPatch{op: 'add', path: '/spec/containers/0/resources/' + field, value: {'nvidia.com/gpu.muster': '0'}})
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: muster-driver-upgrades
spec:
  policyName: muster-driver-upgrades
