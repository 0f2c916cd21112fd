{{- if include "muster.chosen" (list .Values.openshift (.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
# OpenShift admits pods by constraints that their accounts may use: all but the driver run as a user of their own choice.
{{- $accounts := dict }}
{{- if include "muster.schedules" . }}
{{- $accounts = dict "muster-scheduler" "nonroot-v2" "muster-leave" "nonroot-v2" "muster-doctor" "nonroot-v2" }}
{{- if .Values.kubeScheduler.enabled }}{{ $_ := set $accounts "muster-kube-scheduler" "nonroot-v2" }}{{ end }}
{{- end }}
{{- if include "muster.observes" . }}{{ $accounts = dict "muster-doctor" "nonroot-v2" }}{{ end }}
{{- if include "muster.hasObserver" . }}{{ $_ := set $accounts "muster-observer" "nonroot-v2" }}{{ end }}
{{- if (.Values.gateway).enabled }}{{ $_ := set $accounts "muster-gateway" "nonroot-v2" }}{{ end }}
{{- if include "muster.hasDriver" . }}{{ $_ := set $accounts "muster-dra-driver" "privileged" }}{{ end }}
{{- range $account, $constraint := $accounts }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $account }}-{{ $constraint }}
  namespace: {{ $.Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: system:openshift:scc:{{ $constraint }}}
subjects:
  - {kind: ServiceAccount, namespace: {{ $.Release.Namespace }}, name: {{ $account }}}
{{- end }}
{{- end }}
