# Makes a gang of the pods of each TrainingRun, which stands for the kind of your own operator. Needs Kubernetes 1.36.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: gangs-of-training-runs}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  matchConstraints:
    namespaceSelector: {matchLabels: {muster.dev/managed: "true"}}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  matchConditions:
  - name: owned-by-a-training-run
    expression: object.metadata.?ownerReferences.orValue([]).exists(owner, owner.kind == 'TrainingRun')
  mutations:
  - patchType: ApplyConfiguration
    applyConfiguration:
      expression: >-
        Object{metadata: Object.metadata{annotations: {
        'muster.dev/gang-name': string(object.metadata.ownerReferences.filter(owner, owner.kind == 'TrainingRun')[0].name),
        'muster.dev/gang-size': string(object.spec.containers[0].env.filter(each, each.name == 'NNODES')[0].value),
        'muster.dev/workload-type': 'job'}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: gangs-of-training-runs}
spec: {policyName: gangs-of-training-runs}
