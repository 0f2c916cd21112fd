{{- if and (include "muster.schedules" .) (eq (toString .Values.protectQueue) "true") }}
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
      - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, {{ .Release.Namespace }}]}
  matchConditions:
  {{- include "muster.bypasses" . | nindent 2 }}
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
{{- end }}
