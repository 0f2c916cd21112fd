{{- if include "muster.schedules" . }}
{{- $port := .Values.scheduler.webhookPort | default 9444 }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster-scheduler
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: muster-scheduler}
spec:
  # One leads; the other answers extender and webhook, and takes over within seconds.
  replicas: {{ .Values.scheduler.replicas }}
  selector:
    matchLabels: {app.kubernetes.io/name: muster-scheduler}
  strategy:
    type: RollingUpdate
    {{- if .Values.scheduler.hostNetwork }}
    # On as many nodes as replicas, a further one finds the ports taken.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- else }}
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
    {{- end }}
  template:
    metadata:
      labels:
        {{- include "muster.podLabels" (list . "muster-scheduler") | nindent 8 }}
      {{- $annotations := dict "prometheus.io/scrape" "true" "prometheus.io/scheme" "https" "prometheus.io/port" ($port | toString) }}
      {{- $_ := set $annotations "muster.dev/secret-paths" "true" }}
      annotations: {{- include "muster.podAnnotations" (list . $annotations) | nindent 8 }}
    spec:
      serviceAccountName: muster-scheduler
      {{- with include "muster.pullSecrets" . }}{{ . | trim | nindent 6 }}{{ end }}
      {{- with .Values.scheduler.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- if include "muster.sendsDecisions" . }}
      # A pod gives up its Lease at once. It may then wait 150 s for an observer that restarts too, to send its last decisions.
      terminationGracePeriodSeconds: 180
      {{- else }}
      terminationGracePeriodSeconds: 30
      {{- end }}
      {{- if .Values.scheduler.hostNetwork }}
      {{- if eq (int $port) 10250 }}
      {{- fail "port 10250 of a node is the kubelet's: with scheduler.hostNetwork set scheduler.webhookPort, e.g. to 8443" }}
      {{- end }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- with .Values.scheduler.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.scheduler.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.scheduler.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- else }}
      affinity:
        podAntiAffinity:
          # Preferred and not required: on one node two replicas still are better than one.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: muster-scheduler}
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 50
              preference:
                matchExpressions:
                  - {key: muster.dev/gpu, operator: DoesNotExist}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: scheduler
          image: {{ include "muster.image" (list . "muster-scheduler" .Values.scheduler.image) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [muster-scheduler, run]
          args:
            - --namespace=$(NAMESPACE)
            - --identity=$(POD_NAME)
            - --port=9443
            - --webhook-port={{ $port }}
            {{- if eq .Values.certificates.source "muster" }}
            - --tls-secret=muster-scheduler-tls
            {{- else }}
            - --tls-certificate=/etc/muster/tls/tls.crt
            - --tls-key=/etc/muster/tls/tls.key
            # Who asks the extender shows a certificate of the same authority.
            - --client-ca=/etc/muster/tls/ca.crt
            {{- end }}
            # Every decision, to be decided again by `muster-sim replay --audit`.
            - --audit-folder=/var/lib/muster/decisions
            # Three quarters of the volume: what exceeds its limit is evicted with the pod.
            - --audit-mib={{ .Values.scheduler.decisions.size | trimSuffix "Gi" | int | mul 768 }}
            {{- if include "muster.sendsDecisions" . }}
            - --audit-to-observer
            {{- end }}
            # The weight in kube-scheduler.yaml.
            - --extender-weight=13
            {{- if .Values.scheduler.prometheusSecret }}
            {{- if not (.Values.scheduler.settings | default dict).prometheus }}
            {{- fail "scheduler.prometheusSecret has no server: set scheduler.settings.prometheus too" }}
            {{- end }}
            - --prometheus-secret-folder=/etc/muster/prometheus
            {{- end }}
            {{- if .Values.bindPods }}
            - --bind-pods
            {{- end }}
            {{- range $option := list "quotas" "fabric" "policy" }}
            {{- if hasKey $.Values.scheduler.documents $option }}
            - --{{ $option }}=/etc/muster/documents/{{ $option }}.yaml
            {{- end }}
            {{- end }}
            {{- $extended := .Values.extendedResources }}
            {{- if and (include "muster.hasDriver" .) .Values.driver.simulate (include "muster.hasWebhook" .) }}
            {{- $extended = merge (dict) ($extended | default dict) (dict "nvidia.com/gpu" "gpu.muster.dev") }}
            {{- end }}
            {{- with $extended }}
            - --extended-resources={{ range $resource, $class := . }}{{ $resource }}={{ $class }},{{ end }}
            {{- end }}
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: MUSTER_PROTECT, value: {{ .Values.protect }}}
            {{- with include "muster.settings" .Values.scheduler.settings }}{{ . | trim | nindent 12 }}{{ end }}
          ports:
            - {name: extender, containerPort: 9443}
            - {name: webhook, containerPort: {{ $port }}}
          livenessProbe:
            httpGet: {path: /healthz, port: webhook, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: webhook, scheme: HTTPS}
            periodSeconds: 3
            timeoutSeconds: 3
          resources: {{- toYaml .Values.scheduler.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            {{- if eq .Values.certificates.source "muster" }}
            # Files of the certificates; they never reach a disk.
            - {name: tmp, mountPath: /tmp}
            {{- else }}
            # A folder and not single files: those would keep the certificate with which the pod began.
            - {name: tls, mountPath: /etc/muster/tls, readOnly: true}
            {{- end }}
            - {name: decisions, mountPath: /var/lib/muster/decisions}
            {{- if .Values.scheduler.documents }}
            - {name: documents, mountPath: /etc/muster/documents, readOnly: true}
            {{- end }}
            {{- if .Values.scheduler.prometheusSecret }}
            - {name: prometheus, mountPath: /etc/muster/prometheus, readOnly: true}
            {{- end }}
      volumes:
        {{- with .Values.scheduler.prometheusSecret }}
        # Optional, because gangs must be scheduled without GPU metrics too.
        - name: prometheus
          secret: {secretName: {{ quote . }}, defaultMode: 0440, optional: true}
        {{- end }}
        {{- if eq .Values.certificates.source "muster" }}
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
        {{- else }}
        # tls.crt, tls.key and ca.crt, as cert-manager writes them (certificates.yaml); any other way is as good.
        - name: tls
          secret: {secretName: muster-scheduler-tls, defaultMode: 0440}
        {{- end }}
        - name: decisions
          {{- with .Values.scheduler.decisions }}
          {{- if or .existingClaim .storageClass }}
          persistentVolumeClaim: {claimName: {{ .existingClaim | default "muster-decisions" }}}
          {{- else }}
          emptyDir: {sizeLimit: {{ .size }}}
          {{- end }}
          {{- end }}
        {{- if .Values.scheduler.documents }}
        - name: documents
          configMap: {name: muster-documents}
        {{- end }}
{{- end }}
