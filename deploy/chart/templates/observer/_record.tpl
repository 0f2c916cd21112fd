{{/* The PersistentVolumeClaim that holds the record; nothing if the record is in an emptyDir. */}}
{{- define "muster.recordClaim" -}}
{{- $record := .Values.record | default dict -}}
{{- $choice := hasKey $record "persistent" | ternary $record.persistent "auto" -}}
{{- /* `helm template` looks nothing up, nor does Argo CD, which runs that. They assume a default storage class. */ -}}
{{- $possible := or $record.storageClass (not (lookup "v1" "Namespace" "" "default")) -}}
{{- if and (not $possible) (eq (toString $choice) "auto") -}}
{{- $possible = lookup "v1" "PersistentVolumeClaim" .Release.Namespace "muster-record" -}}
{{- range (lookup "storage.k8s.io/v1" "StorageClass" "" "").items -}}
{{- $annotations := dig "metadata" "annotations" dict . -}}
{{- range $prefix := list "storageclass" "storageclass.beta" -}}
{{- if eq (get $annotations (print $prefix ".kubernetes.io/is-default-class")) "true" }}{{ $possible = true }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $record.existingClaim }}{{ $record.existingClaim }}
{{- else if include "muster.chosen" (list $choice $possible) }}muster-record{{ end -}}
{{- end }}

{{/* Whether the record has a backup. One that exists stays, so that the record moves to a volume that is added later. */}}
{{- define "muster.hasRecordBackup" -}}
{{- $left := include "muster.owns" (list . (lookup "v1" "ConfigMap" .Release.Namespace "muster-record-backup")) -}}
{{- if or $left (and (include "muster.hasObserver" .) (not (include "muster.recordClaim" .))) }}yes{{ end }}
{{- end }}

{{/* Whether the scheduler sends its decision log to the observer, because it has no persistent volume of its own. */}}
{{- define "muster.sendsDecisions" -}}
{{- $own := or .Values.scheduler.decisions.existingClaim .Values.scheduler.decisions.storageClass -}}
{{- if and (include "muster.schedules" .) (include "muster.hasObserver" .) (not $own) }}yes{{ end }}
{{- end }}

{{- define "muster.recordSize" -}}
{{- (.Values.record).size | default "1Gi" }}
{{- end }}

{{/* The scheduler's settings that the simulator has too, as NAME=VALUE,... A document stands for itself by a file name. */}}
{{- define "muster.replayedSettings" -}}
{{- $pairs := list -}}
{{- $names := list "preempt" "charge" "queue" "policy" "quotas" "least-bandwidth" "patience-s" "reservation-idle-percent" "fair-share-after-s" "min-runtime" "soft-time-limit" "time-limit" "max-notice-s" -}}
{{- range $name := $names -}}
{{- if hasKey ($.Values.scheduler.documents | default dict) $name -}}
{{- $pairs = append $pairs (printf "%s=%s.yaml" $name $name) -}}
{{- else if hasKey ($.Values.scheduler.settings | default dict) $name -}}
{{- $value := get $.Values.scheduler.settings $name -}}
{{- $pairs = append $pairs (printf "%s=%s" $name (ternary (toJson $value) (toString $value) (kindIs "float64" $value))) -}}
{{- end -}}
{{- end -}}
{{- join "," $pairs -}}
{{- end }}
