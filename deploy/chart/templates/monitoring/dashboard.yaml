{{- if and .Values.monitoring.dashboard (not (include "muster.observes" .)) }}
{{- $tenants := .Files.Get "files/tenants-dashboard.yaml" | fromYamlArray }}
{{- if (.Values.gateway).enabled }}
{{- $tenants = concat $tenants (.Files.Get "files/gateway-dashboard.yaml" | fromYamlArray) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-dashboard
  namespace: {{ .Release.Namespace }}
  # Grafana's sidecar looks for this label.
  labels: {grafana_dashboard: "1"}
  {{- with .Values.monitoring.dashboardAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  muster.json: {{ include "muster.dashboard" (list "Muster" "muster" (.Files.Get "files/dashboard.yaml" | fromYamlArray)) | quote }}
  muster-tenants.json: {{ include "muster.dashboard" (list "Muster for tenants" "muster-tenants" $tenants) | quote }}
{{- end }}

{{/*
A dashboard of rows of three panels, as JSON: (list title uid rows). Queries with $tenant get a choice of tenants. A
Prometheus for several clusters tells them apart by the label `cluster`; without that label $cluster is empty.
*/}}
{{- define "muster.dashboard" -}}
{{- $source := dict "type" "prometheus" "uid" "${source}" }}
{{- $panels := list }}
{{- $top := 0 }}
{{- range $row := index . 2 }}
{{- $panels = append $panels (dict "id" (len $panels | add1) "type" "row" "title" $row.title "gridPos" (dict "x" 0 "y" $top "w" 24 "h" 1)) }}
{{- range $place, $panel := $row.panels }}
{{- $custom := dict "fillOpacity" 10 "stacking" (dict "mode" (ternary "normal" "none" (default false $panel.stacked))) }}
{{- $field := dict "unit" ($panel.unit | default "short") "noValue" ($panel.empty | default "No data") "custom" $custom }}
{{- $panels = append $panels (dict
      "id" (len $panels | add1)
      "type" "timeseries"
      "title" $panel.title
      "datasource" $source
      "gridPos" (dict "x" (mul 8 $place) "y" (add 1 $top) "w" 8 "h" 8)
      "fieldConfig" (dict "defaults" $field "overrides" list)
      "targets" (list (dict "refId" "A" "expr" (include "muster.ofCluster" $panel.query) "legendFormat" $panel.legend))) }}
{{- end }}
{{- $top = add $top 9 }}
{{- end }}
{{- $variables := list
      (dict "name" "source" "label" "Prometheus" "type" "datasource" "query" "prometheus")
      (dict "name" "cluster" "label" "Cluster" "type" "query" "refresh" 2 "datasource" $source
        "query" "label_values(muster_leader, cluster)") }}
{{- if contains "$tenant" (toJson $panels) }}
{{- $variables = append $variables (dict
      "name" "tenant" "label" "Tenant" "type" "query" "refresh" 2 "multi" true "includeAll" true "allValue" ".+"
      "datasource" $source
      "query" (printf "label_values(%s, tenant)" (include "muster.ofCluster" "muster_tenant_gpus"))
      "current" (dict "text" "All" "value" "$__all")) }}
{{- end }}
{{- dict
    "title" (index . 0) "uid" (index . 1) "schemaVersion" 39 "refresh" "30s"
    "time" (dict "from" "now-6h" "to" "now")
    "templating" (dict "list" $variables)
    "panels" $panels | toJson }}
{{- end }}

{{/* A query with every metric of it limited to the cluster that is chosen. */}}
{{- define "muster.ofCluster" -}}
{{- $metric := `\b((?:muster[_:]|ALERTS)[\w:]*)` }}
{{- $query := regexReplaceAll (print $metric `\{`) . `$1{cluster="$$cluster", ` }}
{{- regexReplaceAll (print $metric `([^\w:{]|$)`) $query `$1{cluster="$$cluster"}$2` }}
{{- end }}
