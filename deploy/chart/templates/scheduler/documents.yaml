{{- if and (include "muster.schedules" .) .Values.scheduler.documents }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-documents
  namespace: {{ .Release.Namespace }}
data:
  {{- range $name, $document := .Values.scheduler.documents }}
  {{ $name }}.yaml: {{ toYaml $document | quote }}
  {{- end }}
{{- end }}
