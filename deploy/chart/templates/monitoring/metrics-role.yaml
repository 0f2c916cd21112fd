{{- if not (include "muster.observes" .) }}
# Bind this to a scraper's account, so that it also gets the metrics that name tenants and workloads.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-metrics
rules:
  - nonResourceURLs: [/metrics]
    verbs: [get]
{{- end }}
