{{- if include "muster.observes" . }}
{{- range $part := list "gateway" "scaler" }}
{{- if (get $.Values $part | default dict).enabled }}
{{- fail (printf "mode=observe installs only the observer, but %s.enabled is true; set it to false, or mode to schedule" $part) }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "muster.hasObserver" . }}
{{- $claim := include "muster.recordClaim" . }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster-observer
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: muster-observer}
spec:
  # The record has one writer.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: muster-observer}
  template:
    metadata:
      labels:
        {{- include "muster.podLabels" (list . "muster-observer") | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      # No priority class: it must not preempt a pod.
      serviceAccountName: muster-observer
      {{- with include "muster.pullSecrets" . }}{{ . | trim | nindent 6 }}{{ end }}
      {{- with .Values.scheduler.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.scheduler.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.scheduler.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: observer
          image: {{ include "muster.image" (list . "muster-scheduler" .Values.scheduler.image) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [muster-scheduler, observe]
          args:
            - --folder=/var/lib/muster/record
            # On the pod's loopback address: only the API server's port-forward reaches it.
            - --record-port=9445
            - --health-port=9446
            # An eighth of the volume: files are replaced by copies, and the record passes through memory when it is fetched.
            - --record-mib={{ include "muster.recordSize" . | trimSuffix "Gi" | int | mul 128 }}
            {{- if include "muster.hasRecordBackup" . }}
            - --backup-config-map={{ .Release.Namespace }}/muster-record-backup
            {{- end }}
            # Half of the volume, for the decision logs that the scheduler sends.
            - --decisions-mib={{ include "muster.recordSize" . | trimSuffix "Gi" | int | mul 512 }}
            {{- range $option := list "extra-accelerators" "extra-drivers" "level-labels" "log-level" "sync-s" }}
            {{- with get ($.Values.scheduler.settings | default dict) $option }}
            - {{ printf "--%s=%v" $option . | quote }}
            {{- end }}
            {{- end }}
            {{- if include "muster.schedules" . }}
            - --beside-scheduler
            - {{ printf "--scheduler-settings=%s" (include "muster.replayedSettings" .) | quote }}
            {{- end }}
          ports:
            - {name: health, containerPort: 9446}
          livenessProbe:
            httpGet: {path: /healthz, port: health}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 3
            timeoutSeconds: 3
          # `doctor` quotes it: it names a missing permission.
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml .Values.scheduler.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: record, mountPath: /var/lib/muster/record}
      volumes:
        - name: record
          {{- if $claim }}
          persistentVolumeClaim: {claimName: {{ $claim }}}
          {{- else }}
          emptyDir: {sizeLimit: {{ include "muster.recordSize" . }}}
          {{- end }}
{{- end }}
