{{- if include "muster.hasDriver" . }}
# A driver's token may write slices of its own node and its own driver only. RBAC can't say that: it knows no node.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-dra-driver
spec:
  failurePolicy: Fail
  # With what the server would add: Argo CD compares.
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [resource.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [resourceslices]
        scope: "*"
  matchConditions:
    - name: is-the-driver
      expression: request.userInfo.username == "system:serviceaccount:{{ .Release.Namespace }}:muster-dra-driver"
  variables:
    - name: node
      expression: >-
        "authentication.kubernetes.io/node-name" in request.userInfo.extra
        ? request.userInfo.extra["authentication.kubernetes.io/node-name"][0] : ""
    - name: slice
      expression: 'request.operation == "DELETE" ? oldObject : object'
  validations:
    - expression: variables.node != ""
      message: the token of the driver is bound to no node; it has to be that of a pod
    - expression: has(variables.slice.spec.nodeName) && variables.slice.spec.nodeName == variables.node
      messageExpression: '"the driver of node " + variables.node + " may write slices of that node only"'
    - expression: variables.slice.spec.driver == "gpu.muster.dev"
      message: the driver may write slices of gpu.muster.dev only
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-dra-driver
spec:
  policyName: muster-dra-driver
  validationActions: [Deny]
{{- end }}
