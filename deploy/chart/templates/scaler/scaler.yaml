{{- if (.Values.scaler).enabled }}
# Tells KEDA and Prometheus for how many replicas of a workload there is room (docs/reference/autoscaling.md).
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-scaler
  namespace: {{ .Release.Namespace }}
---
# The scaler fills this Secret with its certificates, and renews them.
apiVersion: v1
kind: Secret
metadata:
  name: muster-scaler-tls
  namespace: {{ .Release.Namespace }}
type: Opaque
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: muster-scaler
rules:
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [get]
  - apiGroups: [leaderworkerset.x-k8s.io]
    resources: [leaderworkersets]
    verbs: [get, list]
  - apiGroups: [disaggregatedset.x-k8s.io]
    resources: [disaggregatedsets, disaggregatedsetrolescalers]
    verbs: [get]
  - apiGroups: [extensions.agents.x-k8s.io]
    resources: [sandboxwarmpools, sandboxtemplates]
    verbs: [get]
  - apiGroups: [scheduling.k8s.io]
    resources: [priorityclasses]
    verbs: [list]
  # Checks the tokens of scrapers.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-scaler
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: muster-scaler}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-scaler}
---
# It asks the scheduler through the API server, as kubectl muster does.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-scaler
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [""]
    resources: [services/proxy]
    resourceNames: ["https:muster-scheduler:webhook"]
    verbs: [get, create]
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    resourceNames: [muster-reader]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [muster-scaler-tls]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-scaler
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-scaler}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-scaler}
---
apiVersion: v1
kind: Service
metadata:
  name: muster-scaler
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: muster-scaler}
spec:
  selector: {app.kubernetes.io/name: muster-scaler}
  ports:
    - {name: keda, port: 9455, targetPort: keda}
    - {name: metrics, port: 9456, targetPort: metrics}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster-scaler
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: muster-scaler}
spec:
  # It remembers for how long there has been room. Without it, autoscalers leave the replicas as they are.
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: muster-scaler}
  template:
    metadata:
      labels:
        {{- include "muster.podLabels" (list . "muster-scaler") | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: muster-scaler
      {{- with include "muster.pullSecrets" . }}{{ . | trim | nindent 6 }}{{ end }}
      {{- with .Values.scaler.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.scaler.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true # the user is that of the image, or the one that OpenShift gives the namespace
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: scaler
          image: {{ include "muster.image" (list . "muster-gateway" .Values.scaler.image) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [muster-gateway, scaler]
          args:
            - --scheduler=$(NAMESPACE)/https:muster-scheduler:webhook
            - --namespace=$(NAMESPACE)
            - --port=9455
            - --metrics-port=9456
            {{- if .Values.scaler.tlsSecret }}
            - --tls-certificate=/etc/muster-scaler/tls.crt
            - --tls-key=/etc/muster-scaler/tls.key
            - --client-ca=/etc/muster-scaler/ca.crt
            {{- end }}
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- with include "muster.settings" .Values.scaler.settings }}{{ . | trim | nindent 12 }}{{ end }}
          ports:
            - {name: keda, containerPort: 9455}
            - {name: metrics, containerPort: 9456}
          readinessProbe:
            httpGet: {path: /healthz, port: metrics, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
          livenessProbe:
            httpGet: {path: /healthz, port: metrics, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            {{- toYaml (.Values.scaler.resources | default (dict "requests" (dict "cpu" "50m" "memory" "128Mi") "limits" (dict "memory" "512Mi"))) | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.scaler.tlsSecret }}
            - {name: tls, mountPath: /etc/muster-scaler, readOnly: true}
            {{- end }}
      volumes:
        # Holds the server's key, which must not reach a disk.
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        {{- with .Values.scaler.tlsSecret }}
        - name: tls
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
{{- end }}
