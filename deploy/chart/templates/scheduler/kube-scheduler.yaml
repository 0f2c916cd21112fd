{{- if and (include "muster.schedules" .) .Values.kubeScheduler.enabled }}
{{- /* Argo CD may name a version without its last number, and vendors add to it. */}}
{{- $version := semver .Capabilities.KubeVersion.Version }}
{{- $tag := .Values.kubeScheduler.tag | default (printf "v%d.%d.%d" $version.Major $version.Minor $version.Patch) }}
{{- $image := .Values.kubeScheduler.image }}
{{- if not (regexMatch "(@|:[^/]+$)" $image) }}{{ $image = printf "%s:%s" $image $tag }}{{ end }}
# A stock kube-scheduler beside the cluster's own. It places the pods that name it, and asks Muster which node suits them.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-kube-scheduler
  namespace: {{ .Release.Namespace }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: muster-kube-scheduler
  namespace: {{ .Release.Namespace }}
data:
  scheduler.yaml: |
    apiVersion: kubescheduler.config.k8s.io/v1
    kind: KubeSchedulerConfiguration
    leaderElection:
      leaderElect: true
      resourceNamespace: {{ .Release.Namespace }}
      resourceName: muster-kube-scheduler
    profiles:
      - schedulerName: muster-kube-scheduler
    extenders:
      - urlPrefix: https://muster-scheduler.{{ .Release.Namespace }}.svc:9443
        filterVerb: filter
        prioritizeVerb: prioritize
        weight: 13
        nodeCacheCapable: true
        ignorable: true
        httpTimeout: 2s
        enableHTTPS: true
        tlsConfig: &tls
          caFile: /etc/muster/ca.crt
          certFile: /etc/muster/client.crt
          keyFile: /etc/muster/client.key
        managedResources:
          - {name: muster.dev/scored}
          - {name: nvidia.com/gpu}
      - urlPrefix: https://muster-scheduler.{{ .Release.Namespace }}.svc:9443
        preemptVerb: preempt
        nodeCacheCapable: true
        ignorable: true
        httpTimeout: 2s
        enableHTTPS: true
        tlsConfig: *tls
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-kube-scheduler
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: system:kube-scheduler}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-kube-scheduler}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: muster-kube-scheduler-volumes
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: system:volume-scheduler}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-kube-scheduler}
---
# It answers the kubelet's probes, and for that asks who is allowed to see them.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-kube-scheduler
  namespace: kube-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: extension-apiserver-authentication-reader}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-kube-scheduler}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-kube-scheduler
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [muster-kube-scheduler]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: muster-kube-scheduler
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-kube-scheduler}
subjects:
  - {kind: ServiceAccount, namespace: {{ .Release.Namespace }}, name: muster-kube-scheduler}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster-kube-scheduler
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: muster-kube-scheduler}
spec:
  replicas: {{ .Values.kubeScheduler.replicas }}
  selector:
    matchLabels: {app.kubernetes.io/name: muster-kube-scheduler}
  template:
    metadata:
      labels:
        {{- include "muster.podLabels" (list . "muster-kube-scheduler") | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: muster-kube-scheduler
      {{- with include "muster.pullSecrets" . }}{{ . | trim | nindent 6 }}{{ end }}
      {{- with .Values.scheduler.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.scheduler.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.scheduler.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: kube-scheduler
          image: {{ $image | quote }}
          command: [kube-scheduler, --config=/etc/kube-scheduler/scheduler.yaml, --secure-port=10259]
          ports:
            - {name: https, containerPort: 10259}
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            initialDelaySeconds: 10
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
          resources: {{- toYaml .Values.kubeScheduler.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: configuration, mountPath: /etc/kube-scheduler, readOnly: true}
            - {name: certificates, mountPath: /etc/muster, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: configuration
          configMap: {name: muster-kube-scheduler}
        - {{ include "muster.extenderCertificates" . | nindent 10 | trim }}
        - name: tmp
          emptyDir: {}
{{- end }}
