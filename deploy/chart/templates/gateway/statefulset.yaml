{{- if (.Values.gateway).enabled }}
# A StatefulSet and no Deployment: each replica has a disk of its own for its audit log.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: muster-gateway
  namespace: {{ .Release.Namespace }}
  labels: {app.kubernetes.io/name: muster-gateway}
spec:
  serviceName: muster-gateway
  replicas: {{ .Values.gateway.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: muster-gateway}
  template:
    metadata:
      labels:
        {{- include "muster.podLabels" (list . "muster-gateway") | nindent 8 }}
      {{- $scraped := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9452" }}
      annotations: {{- include "muster.podAnnotations" (list . $scraped) | nindent 8 }}
    spec:
      serviceAccountName: muster-gateway
      {{- with include "muster.pullSecrets" . }}{{ . | trim | nindent 6 }}{{ end }}
      {{- with .Values.gateway.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.gateway.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.gateway.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: muster-gateway}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: gateway
          image: {{ include "muster.image" (list . "muster-gateway" .Values.gateway.image) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [muster-gateway, run]
          args:
            - --policy=/etc/muster-gateway/policy.yaml
            - --namespace=$(NAMESPACE)
            - --port=9450
            - --http-port=9451
            - --operations-port=9452
            - --metrics-tls-port=9453
            {{- if eq .Values.protect "nothing" }}
            - --no-protect-metrics
            {{- end }}
            - --worker-ports=9460
            - --workers={{ .Values.gateway.workers }}
            - --replicas={{ .Values.gateway.replicas }}
            - --audit=/var/lib/muster-gateway/audit
            - --run-folder=/run/muster-gateway
            - --keys-secret=muster-gateway-keys
            - --ca-config-map=muster-gateway-ca
            {{- if eq .Values.certificates.source "muster" }}
            - --tls-secret=muster-gateway-tls
            {{- else }}
            - --tls-certificate=/etc/muster-gateway-tls/tls.crt
            - --tls-key=/etc/muster-gateway-tls/tls.key
            {{- end }}
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            {{- with include "muster.settings" .Values.gateway.settings }}{{ . | trim | nindent 12 }}{{ end }}
            {{- with .Values.gateway.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.gateway.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: envoy, containerPort: 9450}
            - {name: http, containerPort: 9451}
            - {name: operations, containerPort: 9452}
            - {name: metrics-tls, containerPort: 9453}
            {{- range $number := until (int .Values.gateway.workers) }}
            - {name: worker-{{ $number }}, containerPort: {{ add 9460 $number }}}
            {{- end }}
          # Gateways go on asking a terminating pod until they have read the Service's endpoints again.
          lifecycle:
            preStop:
              sleep: {seconds: 10}
          livenessProbe:
            httpGet: {path: /healthz, port: operations}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: operations}
            periodSeconds: 3
            timeoutSeconds: 3
          resources: {{- toYaml .Values.gateway.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: policy, mountPath: /etc/muster-gateway, readOnly: true}
            - {name: audit, mountPath: /var/lib/muster-gateway}
            # What the workers know; it holds the server's key, and never reaches a disk.
            - {name: run, mountPath: /run/muster-gateway}
            {{- if ne .Values.certificates.source "muster" }}
            - {name: tls, mountPath: /etc/muster-gateway-tls, readOnly: true}
            {{- end }}
            {{- with .Values.gateway.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: policy
          configMap: {name: muster-gateway-policy}
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 256Mi}
        {{- if ne .Values.certificates.source "muster" }}
        - name: tls
          secret: {secretName: muster-gateway-tls, defaultMode: 0440}
        {{- end }}
        {{- with .Values.gateway.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata: {name: audit}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.gateway.audit.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.gateway.audit.size }}}}
{{- end }}
