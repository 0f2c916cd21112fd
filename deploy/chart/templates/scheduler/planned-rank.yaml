{{- if and (include "muster.schedules" .) (ne (toString .Values.protectQueue) "false") }}
# A scheduler takes a pod with the annotation muster.dev/planned-rank for one that it has placed within the quotas, and can't
# tell afterwards who wrote it. So the API server itself refuses the annotation from anybody else, also while Muster is down.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: muster-planned-rank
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
  # The webhook has already removed the annotation from a copied pod that it gates. The authorizer is asked last, and exempts
  # administrators, and Muster under another account.
  matchConditions:
  - name: forges-a-plan
    expression: >-
      !('system:serviceaccounts:{{ .Release.Namespace }}' in request.userInfo.groups)
      && has(object.metadata.annotations) && 'muster.dev/planned-rank' in object.metadata.annotations
      && (request.operation == 'CREATE'
      || !(has(oldObject.metadata.annotations) && 'muster.dev/planned-rank' in oldObject.metadata.annotations))
      && (has(object.spec.resourceClaims)
      || [object.spec.containers, object.spec.?initContainers.orValue([])].exists(several, several.exists(container,
      container.?resources.?limits.orValue({}).exists(name, name.contains('/')))))
      && !authorizer.group('muster.dev').resource('gangplacements').check('create').allowed()
  validations:
  - expression: "false"
    reason: Forbidden
    message: >-
      the annotation muster.dev/planned-rank would bypass Muster's queue; only Muster writes it, so remove it from the manifest
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: muster-planned-rank
spec:
  policyName: muster-planned-rank
  validationActions: [Deny]
{{- end }}
