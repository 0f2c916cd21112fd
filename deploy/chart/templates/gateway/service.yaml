{{- if (.Values.gateway).enabled }}
apiVersion: v1
kind: Service
metadata:
  name: muster-gateway
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: muster-gateway}
spec:
  selector: {app.kubernetes.io/name: muster-gateway}
  ports:
    # The API server calls the webhooks here, and gateways ask over HTTP.
    - {name: http, port: 443, targetPort: http}
    # For gateways that know one address; Envoy had better know the worker's ports too.
    - {name: envoy, port: 9450, targetPort: envoy}
    {{- range $number := until (int .Values.gateway.workers) }}
    - {name: worker-{{ $number }}, port: {{ add 9460 $number }}, targetPort: worker-{{ $number }}}
    {{- end }}
---
# Envoy finds each replica here. It checks their health itself, and if none is ready, it still gets the decisions that are possible.
apiVersion: v1
kind: Service
metadata:
  name: muster-gateway-replicas
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: muster-gateway}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: muster-gateway}
  ports:
    - {name: https, port: 9451, targetPort: http}
    - {name: envoy, port: 9450, targetPort: envoy}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: muster-gateway
  namespace: {{ .Release.Namespace }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: muster-gateway}
---
# The policy of the values. A changed one counts within a minute, without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-gateway-policy
  namespace: {{ .Release.Namespace }}
data:
  policy.yaml: |2
    {{- if eq (empty .Values.gateway.policy) (empty .Values.gateway.policyText) }}
    {{- fail "gateway.policy: give a GatewayPolicy, either there or with --set-file gateway.policyText=FILE (docs/reference/gateway.md)" }}
    {{- end }}
    {{- .Values.gateway.policyText | default (toYaml .Values.gateway.policy) | replace "\r" "" | trimPrefix "\ufeff" | nindent 4 }}
---
# Empty: the replicas copy their CA's certificate here, by which gateways verify them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-gateway-ca
  namespace: {{ .Release.Namespace }}
{{- end }}
