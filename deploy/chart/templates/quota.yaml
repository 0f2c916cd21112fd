{{- if not (include "muster.observes" .) }}
# GKE lets a namespace run pods of this priority only if a quota allows them. It limits nothing in practice.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: muster-critical-pods
  namespace: {{ .Release.Namespace }}
spec:
  hard: {pods: "1000000"}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}
{{- end }}
