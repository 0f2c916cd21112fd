# These devices are Muster's: kube-scheduler's allocator is kept off them, and what Muster allocates runs without a
# toleration. Apply it when the scheduler runs; on 1.37 and later (on 1.36 it is resource.k8s.io/v1beta2, off by default).
# Before that nothing but the gate keeps a pod from taking devices by itself: see docs/reference/gpu-nodes.md.
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata:
  name: muster-owned
spec:
  deviceSelector: {driver: gpu.muster.dev}
  taint: {key: muster.dev/owned, effect: NoSchedule}
---
# Admin access takes no device away, but kube-scheduler still respects the taint. The GPU Operator writes the claim templates
# of its validator and its DCGM exporter itself, so their claims get the toleration here. Other claims stay as their authors
# apply them, because a claim's spec is immutable.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: muster-admin-access
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  # With what the server would add: Argo CD compares.
  matchConstraints:
    matchPolicy: Equivalent
    # Kubernetes allows admin access only in these namespaces.
    namespaceSelector:
      matchLabels: {resource.kubernetes.io/admin-access: "true"}
    objectSelector: {}
    resourceRules:
      - {apiGroups: [resource.k8s.io], apiVersions: [v1], operations: [CREATE], resources: [resourceclaims], scope: "*"}
  matchConditions:
    - name: is-generated
      expression: object.metadata.?ownerReferences.orValue([]).exists(owner, owner.kind == 'Pod')
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          object.spec.devices.requests.transformList(index, r,
          r.?exactly.?adminAccess.orValue(false)
          && !r.exactly.?tolerations.orValue([]).exists(t, t.?key.orValue('') == 'muster.dev/owned'),
          has(r.exactly.tolerations)
          ? JSONPatch{op: 'add', path: '/spec/devices/requests/' + string(index) + '/exactly/tolerations/-',
          value: {'key': 'muster.dev/owned', 'operator': 'Exists'}}
          : JSONPatch{op: 'add', path: '/spec/devices/requests/' + string(index) + '/exactly/tolerations',
          value: [{'key': 'muster.dev/owned', 'operator': 'Exists'}]})
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: muster-admin-access
spec:
  policyName: muster-admin-access
---
# Volcano and KAI ignore device taints. The API server enforces this one for them: it refuses a new allocation of these
# devices unless Muster writes it, or the request tolerates the taint.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-owned
spec:
  # A claim that these expressions can't evaluate may well be for other devices, which are none of Muster's business.
  failurePolicy: Ignore
  # With what the server would add: Argo CD compares.
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [resource.k8s.io]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [resourceclaims/status]
        scope: "*"
  matchConditions:
    # Whoever may write Muster's plans is Muster, under whichever account it runs, or an administrator. Asked here, this
    # spares the API server all other expressions for each claim that Muster allocates.
    - name: allocates
      expression: >-
        object.?status.?allocation.hasValue() && !oldObject.?status.?allocation.hasValue()
        && !authorizer.group('muster.dev').resource('gangplacements').check('create').allowed()
  variables:
    - name: owned
      expression: '["gpu.muster.dev"]'
    - name: taken
      expression: >-
        object.status.allocation.devices.?results.orValue([]).filter(d,
        (d.driver in variables.owned || d.driver + '/' + d.pool in variables.owned)
        && !object.spec.devices.requests.exists(r,
        (has(r.exactly) ? (r.name == d.request ? [dyn(r.exactly)] : [])
        : r.firstAvailable.map(s, r.name + '/' + s.name == d.request, dyn(s)))
        .exists(way, way.?tolerations.orValue([]).exists(t, t.?key.orValue('') in ['', 'muster.dev/owned']
        && t.?effect.orValue('') in ['', 'NoSchedule'] && t.?value.orValue('') == ''))))
  validations:
    - expression: size(variables.taken) == 0
      reason: Forbidden
      messageExpression: >-
        'device ' + variables.taken[0].pool + '/' + variables.taken[0].device + ' has the taint muster.dev/owned, so only Muster
        allocates it; set schedulerName: default-scheduler, or keep the pod off this node'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-owned
spec:
  policyName: muster-owned
  validationActions: [Deny]
