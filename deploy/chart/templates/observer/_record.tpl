{{/* The PersistentVolumeClaim that holds the record; nothing if the record is in an emptyDir. */}}
{{- define "muster.recordClaim" -}}
{{- $record := .Values.record | default dict -}}
{{- $choice := hasKey $record "persistent" | ternary $record.persistent "auto" -}}
{{- /* `helm template` looks nothing up, nor does Argo CD, which runs that: they get a claim. */ -}}
{{- $possible := or $record.storageClass (not (lookup "v1" "Namespace" "" "default")) -}}
{{- if and (not $possible) (eq (toString $choice) "auto") -}}
{{- $possible = lookup "v1" "PersistentVolumeClaim" .Release.Namespace "muster-record" -}}
{{- range (lookup "storage.k8s.io/v1" "StorageClass" "" "").items -}}
{{- if eq (dig "metadata" "annotations" "storageclass.kubernetes.io/is-default-class" "" .) "true" }}{{ $possible = true }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if $record.existingClaim }}{{ $record.existingClaim }}
{{- else if include "muster.chosen" (list $choice $possible) }}muster-record{{ end -}}
{{- end }}

{{- define "muster.recordSize" -}}
{{- (.Values.record).size | default "1Gi" }}
{{- end }}
