{{- if and (include "muster.schedules" .) .Values.suspendJobs }}
# Muster evicts a whole Job or JobSet by suspending it for a moment, which costs the job no retries.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scheduler-suspension
rules:
  {{- include "muster.operatorSuspensionRules" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scheduler-suspension
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: muster-scheduler-suspension
subjects:
  - kind: ServiceAccount
    name: muster-scheduler
    namespace: {{ .Release.Namespace }}
---
# RBAC can't limit a permission to one field.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-suspension
spec:
  failurePolicy: Fail
  # With what the server would add: Argo CD compares.
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - {apiGroups: [batch, jobset.x-k8s.io], apiVersions: ["*"], resources: [jobs, jobsets], operations: [UPDATE], scope: "*"}
  matchConditions:
    - name: is-the-scheduler
      expression: request.userInfo.username == "system:serviceaccount:{{ .Release.Namespace }}:muster-scheduler"
  variables:
    - name: wasAnnotated
      expression: oldObject.metadata.?annotations['muster.dev/suspended-for'].hasValue()
    - name: isAnnotated
      expression: object.metadata.?annotations['muster.dev/suspended-for'].hasValue()
    - name: isDelayed
      expression: >-
        object.metadata.?annotations['muster.dev/replacement-delayed'].hasValue()
        || oldObject.metadata.?annotations['muster.dev/replacement-delayed'].hasValue()
  validations:
    - expression: >-
        [dyn(object.spec), dyn(oldObject.spec)].all(spec, spec.all(field, field == 'suspend'
        || (field == 'podReplacementPolicy' && variables.isDelayed)
        || dyn(object.spec)[?field] == dyn(oldObject.spec)[?field]))
      message: Muster may change no field of a job's spec but suspend, and podReplacementPolicy during an eviction
    - expression: >-
        variables.wasAnnotated || !oldObject.spec.?suspend.orValue(false)
        || (object.spec.?suspend.orValue(false) && !variables.isAnnotated)
      message: Muster may resume only the jobs that it has suspended
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-suspension
spec:
  policyName: muster-suspension
  validationActions: [Deny]
{{- end }}
