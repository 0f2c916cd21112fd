{{- /* Two releases would share device classes, webhook and leader: a cluster has one Muster. */}}
{{- range list
      (list "resource.k8s.io/v1" "DeviceClass" "gpu.muster.dev")
      (list "rbac.authorization.k8s.io/v1" "ClusterRole" "muster-scheduler")
      (list "rbac.authorization.k8s.io/v1" "ClusterRole" "muster-observer") }}
{{- $owner := dig "metadata" "annotations" dict (lookup (index . 0) (index . 1) "" (index . 2)) }}
{{- $space := get $owner "meta.helm.sh/release-namespace" }}
{{- $release := get $owner "meta.helm.sh/release-name" }}
{{- if and $release (or (ne $space $.Release.Namespace) (ne $release $.Release.Name)) }}
{{- fail (printf "this cluster has Muster already, as release %s in namespace %s: upgrade that one, or uninstall it first" $release $space) }}
{{- end }}
{{- end }}
