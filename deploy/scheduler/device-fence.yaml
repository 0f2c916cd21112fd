apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: devicefences.muster.dev
  labels:
    app.kubernetes.io/name: muster-records
    app.kubernetes.io/part-of: muster
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: muster.dev
  scope: Cluster
  names:
    plural: devicefences
    singular: devicefence
    kind: DeviceFence
    listKind: DeviceFenceList
  versions:
    - name: v1alpha1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          description: >-
            The devices that Muster is allocating, or has just allocated, on nodes that it shares with kube-scheduler.
            The API server refuses to let another scheduler allocate them. Muster writes the only DeviceFence, `muster`.
          required: [spec]
          properties:
            spec:
              type: object
              description: The devices, and how long the list is valid.
              required: [expires, devices]
              properties:
                expires:
                  type: string
                  format: date-time
                  description: When the list stops applying. Muster renews it, so it expires only while Muster is down.
                devices:
                  type: object
                  description: >-
                    The names of the devices, by `DRIVER/POOL`. `GPU-mig-*` stands for a GPU and its partitions.
                  additionalProperties: {type: array, items: {type: string}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scheduler-device-fence
rules:
  - apiGroups: [muster.dev]
    resources: [devicefences]
    verbs: [list, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler-device-fence
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-scheduler-device-fence
subjects:
  - kind: ServiceAccount
    name: muster-scheduler
    namespace: muster-system
---
# kube-scheduler chooses devices some time before it writes them into a claim, and does not check them again. This policy
# refuses that write if Muster has taken one of the devices meanwhile. kube-scheduler then chooses again.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-device-fence
spec:
  # The pods of other schedulers must not depend on Muster's objects.
  failurePolicy: Ignore
  paramKind: {apiVersion: muster.dev/v1alpha1, kind: DeviceFence}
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
    - name: another-scheduler-allocates
      expression: >-
        object.?status.?allocation.hasValue() && !oldObject.?status.?allocation.hasValue()
        && !authorizer.group('muster.dev').resource('devicefences').check('update').allowed()
  variables:
    - name: fenced
      expression: >-
        object.status.allocation.devices.?results.orValue([]).filter(d, !d.?adminAccess.orValue(false)
        && [string(d.device), d.device.split('-mig-')[0] + '-mig-*'].exists(name,
        name in params.spec.devices[?(d.driver + '/' + d.pool)].orValue([])))
    # A policy has no clock, but the API server has just written the time of this request into the managed fields.
    - name: hasExpired
      expression: >-
        dyn(object.metadata).managedFields.exists(entry,
        has(entry.time) && timestamp(entry.time) >= timestamp(params.spec.expires))
  validations:
    - expression: size(variables.fenced) == 0 || variables.hasExpired
      reason: Forbidden
      messageExpression: >-
        'Muster is allocating device ' + variables.fenced[0].pool + '/' + variables.fenced[0].device
        + ' to another pod; no action is needed, because the scheduler tries again'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-device-fence
spec:
  policyName: muster-device-fence
  paramRef: {name: muster, parameterNotFoundAction: Allow}
  validationActions: [Deny]
