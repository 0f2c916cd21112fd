apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster-scheduler
  namespace: muster-system
  labels: {app.kubernetes.io/name: muster-scheduler}
spec:
  # One leads; the other answers extender and webhook, and takes over within seconds.
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: muster-scheduler}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: muster-scheduler
      annotations:
        muster.dev/secret-paths: "true"
        prometheus.io/port: "9444"
        prometheus.io/scheme: https
        prometheus.io/scrape: "true"
    spec:
      serviceAccountName: muster-scheduler
      priorityClassName: system-cluster-critical
      # A pod gives up its Lease at once. It may then wait 150 s for an observer that restarts too, to send its last decisions.
      terminationGracePeriodSeconds: 180
      tolerations:
        - effect: NoSchedule
          key: node-role.kubernetes.io/control-plane
          operator: Exists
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
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: scheduler
          image: muster-scheduler:0.9.0
          imagePullPolicy: IfNotPresent
          command: [muster-scheduler, run]
          args:
            - --namespace=$(NAMESPACE)
            - --identity=$(POD_NAME)
            - --port=9443
            - --webhook-port=9444
            - --tls-certificate=/etc/muster/tls/tls.crt
            - --tls-key=/etc/muster/tls/tls.key
            # Who asks the extender shows a certificate of the same authority.
            - --client-ca=/etc/muster/tls/ca.crt
            # Every decision, to be decided again by `muster-sim replay --audit`.
            - --audit-folder=/var/lib/muster/decisions
            # Three quarters of the volume: what exceeds its limit is evicted with the pod.
            - --audit-mib=6144
            - --audit-to-observer
            # The weight in kube-scheduler.yaml.
            - --extender-weight=13
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: MUSTER_PROTECT, value: explain}
          ports:
            - {name: extender, containerPort: 9443}
            - {name: webhook, containerPort: 9444}
          livenessProbe:
            httpGet: {path: /healthz, port: webhook, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: webhook, scheme: HTTPS}
            periodSeconds: 3
            timeoutSeconds: 3
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # A folder and not single files: those would keep the certificate with which the pod began.
            - {name: tls, mountPath: /etc/muster/tls, readOnly: true}
            - {name: decisions, mountPath: /var/lib/muster/decisions}
      volumes:
        # tls.crt, tls.key and ca.crt, as cert-manager writes them (certificates.yaml); any other way is as good.
        - name: tls
          secret: {secretName: muster-scheduler-tls, defaultMode: 0440}
        - name: decisions
          emptyDir: {sizeLimit: 8Gi}
