# The manager cluster of MultiKueue: a queue that offers each job to two workers. It needs no Muster and no GPUs.
apiVersion: kueue.x-k8s.io/v1beta2
kind: MultiKueueCluster
metadata: {name: worker-1}
spec:
  clusterSource:
    kubeConfig: {locationType: Secret, location: worker-1}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: MultiKueueCluster
metadata: {name: worker-2}
spec:
  clusterSource:
    kubeConfig: {locationType: Secret, location: worker-2}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: MultiKueueConfig
metadata: {name: workers}
spec:
  clusters: [worker-1, worker-2]
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: AdmissionCheck
metadata: {name: workers}
spec:
  controllerName: kueue.x-k8s.io/multikueue
  parameters: {apiGroup: kueue.x-k8s.io, kind: MultiKueueConfig, name: workers}
---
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
      - {name: workers}
  resourceGroups:
    - coveredResources: [cpu, memory, nvidia.com/gpu]
      flavors:
        - name: shared-gpus
          # The sums of the workers' quotas.
          resources:
            - {name: cpu, nominalQuota: 512}
            - {name: memory, nominalQuota: 4Ti}
            - {name: nvidia.com/gpu, nominalQuota: 64}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: LocalQueue
metadata: {name: shared, namespace: ml}
spec:
  clusterQueue: shared-gpus
---
# A worker decides by the pod templates alone, so this warns of requirements on the job itself. It refuses nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: muster-multikueue}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - {apiGroups: [batch], apiVersions: [v1], resources: [jobs], operations: [CREATE]}
      - {apiGroups: [jobset.x-k8s.io], apiVersions: ["*"], resources: [jobsets], operations: [CREATE]}
  matchConditions:
    - name: is-for-multikueue
      expression: has(object.spec.managedBy) && object.spec.managedBy == 'kueue.x-k8s.io/multikueue'
  variables:
    - name: unseen
      expression: >-
        ['muster.dev/match-attribute', 'muster.dev/required-level', 'muster.dev/segment-size', 'muster.dev/spread-level']
        .filter(key, has(object.metadata.annotations) && key in object.metadata.annotations)
  validations:
    - expression: size(variables.unseen) == 0
      messageExpression: >-
        'MultiKueue chooses a cluster without ' + variables.unseen.join(' and ')
        + ' of metadata.annotations, so the job may go where it cannot start: move that to the pod template'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: muster-multikueue}
spec:
  policyName: muster-multikueue
  validationActions: [Warn]
