{{/* Which programs the release has. Templates ask these, not `enabled`: mode=observe has the observer alone. */}}
{{- define "muster.observes" }}{{ if eq (toString .Values.mode) "observe" }}yes{{ end }}{{ end }}
{{- define "muster.schedules" }}{{ if and .Values.scheduler.enabled (not (include "muster.observes" .)) }}yes{{ end }}{{ end }}
{{- define "muster.hasObserver" }}{{ if or (include "muster.observes" .) (and (include "muster.schedules" .) .Values.record.enabled) }}yes{{ end }}{{ end }}
{{- define "muster.hasWebhook" }}{{ if has .Values.gate (list "webhook" "both") }}yes{{ end }}{{ end }}
{{- define "muster.hasDriver" }}{{ if and .Values.driver.enabled (not (include "muster.observes" .)) }}yes{{ end }}{{ end }}

{{/* Whether `leave` removes the driver. An upgrade to mode=observe does not know the values of the release before. */}}
{{- define "muster.removesDriver" }}{{ if or .Values.driver.enabled (include "muster.observes" .) }}yes{{ end }}{{ end }}

{{/* The name of an image: (list $ "muster-scheduler" "a whole reference, or nothing") */}}
{{- define "muster.image" -}}
{{- $top := index . 0 -}}
{{- if index . 2 }}{{ index . 2 }}{{ else -}}
{{- with $top.Values.image.registry }}{{ trimSuffix "/" . }}/{{ end }}{{ index . 1 }}:{{ $top.Values.image.tag | default $top.Chart.AppVersion }}
{{- end }}
{{- end }}

{{/* Options as variables, which know no difference between flags and values: {patience-s: 600} is MUSTER_PATIENCE_S. */}}
{{- define "muster.settings" -}}
{{- range $name, $value := . }}
{{- /* Helm reads every number of a values file as a float, which toString would write as 2e+06. */}}
{{- $text := ternary (toJson $value) (toString $value) (kindIs "float64" $value) }}
- {name: {{ printf "MUSTER_%s" ($name | replace "-" "_" | upper) }}, value: {{ quote $text }}}
{{- end }}
{{- end }}

{{/* Whether a choice of auto, true or false holds: (list choice "whether the server has it") */}}
{{- define "muster.chosen" -}}
{{- $choice := index . 0 | toString -}}
{{- if or (eq $choice "true") (and (eq $choice "auto") (index . 1)) }}yes{{ end }}
{{- end }}

{{- define "muster.pullSecrets" -}}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
{{- range . }}
  - {name: {{ kindIs "map" . | ternary (get (kindIs "map" . | ternary . dict) "name") . }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The rest of a pod that runs one command of the scheduler's image against the API server: (list $ "doctor") */}}
{{- define "muster.client" -}}
{{- $top := index . 0 -}}
{{- with include "muster.pullSecrets" $top }}{{ . | trim }}{{ "\n" }}{{ end -}}
{{- with $top.Values.scheduler.nodeSelector -}}
nodeSelector: {{- toYaml . | nindent 2 }}
{{ end -}}
{{- with $top.Values.scheduler.tolerations -}}
tolerations: {{- toYaml . | nindent 2 }}
{{ end -}}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: {type: RuntimeDefault}
{{- $asks := and (eq (index . 1) "doctor") $top.Values.kubeScheduler.enabled (include "muster.schedules" $top) }}
containers:
  - name: {{ index . 1 }}
    image: {{ include "muster.image" (list $top "muster-scheduler" $top.Values.scheduler.image) }}
    imagePullPolicy: {{ $top.Values.image.pullPolicy }}
    command: [muster-scheduler, {{ index . 1 }}]
    env:
      - {name: MUSTER_NAMESPACE, value: {{ $top.Release.Namespace }}}
      {{- if eq (index . 1) "leave" }}
      - {name: MUSTER_KEEP_OWNERSHIP, value: "true"}
      - {name: MUSTER_REMOVE_DRIVER, value: {{ include "muster.removesDriver" $top | empty | not | quote }}}
      {{- end }}
      {{- if $asks }}
      - {name: MUSTER_EXTENDER_CERTIFICATES, value: /etc/muster}
    volumeMounts:
      - {name: certificates, mountPath: /etc/muster, readOnly: true}
      {{- end }}
    resources:
      requests: {cpu: 50m, memory: 64Mi}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
{{- if $asks }}
volumes:
  - {{ include "muster.extenderCertificates" $top | nindent 4 | trim }}
{{- end }}
{{- end }}

{{/* The volume with what the chart's kube-scheduler shows to the extender. */}}
{{- define "muster.extenderCertificates" -}}
name: certificates
secret:
  defaultMode: 0440
  {{- if eq .Values.certificates.source "muster" }}
  # Not the authority's key. The pod starts when Muster has made the rest.
  secretName: muster-scheduler-tls
  items: [{key: ca.crt, path: ca.crt}, {key: client.crt, path: client.crt}, {key: client.key, path: client.key}]
  {{- else }}
  secretName: muster-extender-client
  items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: client.crt}, {key: tls.key, path: client.key}]
  {{- end }}
{{- end }}

{{/* Labels of a pod: the user's, and the name by which it is selected: (list $ "muster-scheduler") */}}
{{- define "muster.podLabels" -}}
{{- toYaml (merge (dict "app.kubernetes.io/name" (index . 1)) (index . 0).Values.podLabels) }}
{{- end }}

{{/* Annotations of a pod; the user's win: (list $ (dict "name" "value")) */}}
{{- define "muster.podAnnotations" -}}
{{- toYaml (merge (dict) (index . 0).Values.podAnnotations (index . 1)) }}
{{- end }}
