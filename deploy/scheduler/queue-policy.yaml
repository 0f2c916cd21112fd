# The API server itself refuses pods of managed namespaces that bypass Muster's queue. Unlike the webhook queue.muster.dev,
# it does so while Muster is down, and whether or not there are quotas. Administrators can still remove the gate.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-queue
spec:
  failurePolicy: Ignore
  # With what the server would add: Argo CD compares.
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE, UPDATE], scope: "*"}
    namespaceSelector:
      matchExpressions:
      - {key: muster.dev/managed, operator: In, values: ["true"]}
      - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, muster-system]}
  matchConditions:
  - name: bypasses-the-queue
    expression: >-
      !request.userInfo.groups.exists(group, group in ['system:nodes', 'system:serviceaccounts:muster-system'])
      && (request.operation == 'CREATE'
      ? (object.spec.?nodeName.orValue('') != ''
      || object.spec.?schedulerName.orValue('') in ['yunikorn', 'volcano', 'kai-scheduler', 'runai-scheduler'])
      && [object.spec.containers, object.spec.?initContainers.orValue([])].exists(several, several.exists(container,
      container.?resources.?limits.orValue({}).exists(name, string(container.resources.limits[name]) != '0'
      && name.matches('^(nvidia[.]com/gpu|amd[.]com/gpu|gpu[.]intel[.]com/i915|gpu[.]intel[.]com/xe|habana[.]ai/gaudi|aws[.]amazon[.]com/neuron|aws[.]amazon[.]com/neurondevice|google[.]com/tpu|nvidia[.]com/(mig-.+|gpu[.]shared)|amd[.]com/[a-z]px_nps[0-9]|aws[.]amazon[.]com/neuroncore)$'))))
      : oldObject.spec.?schedulingGates.orValue([]).exists(gate, gate.name == 'muster.dev/placement')
      && !object.spec.?schedulingGates.orValue([]).exists(gate, gate.name == 'muster.dev/placement')
      || ['muster.dev/planned-rank', 'muster.dev/planned-node', 'muster.dev/planned-group'].exists(key,
      object.metadata.?annotations[?key] != oldObject.metadata.?annotations[?key]))
      && !authorizer.group('muster.dev').resource('gangplacements').check('create').allowed()
      && !authorizer.group('muster.dev').resource('gangplacements').namespace(request.namespace).check('bypass').allowed()
  validations:
  - expression: request.operation != 'CREATE'
    reason: Forbidden
    message: >-
      spec.nodeName or spec.schedulerName would bypass Muster's queue; use default-scheduler, and a nodeSelector for
      kubernetes.io/hostname
  - expression: request.operation != 'UPDATE'
    reason: Forbidden
    message: >-
      removing the gate muster.dev/placement or changing the planned rank or node would bypass Muster's queue;
      `kubectl muster explain` says why the pod waits
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-queue
spec:
  policyName: muster-queue
  validationActions: [Deny]
