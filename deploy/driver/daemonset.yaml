apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: muster-dra-driver
  namespace: muster-system
  labels: {app.kubernetes.io/name: muster-dra-driver}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: muster-dra-driver}
  # The new instance registers beside the old one, under sockets of its own, before the old one goes.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: muster-dra-driver
      annotations:
        prometheus.io/port: "9400"
        prometheus.io/scrape: "true"
    spec:
      serviceAccountName: muster-dra-driver
      hostPID: true # NVML lists only processes that we can see, and a GPU with programs is not to be released for a reset
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 30
      nodeSelector:
        muster.dev/gpu: "true"
      tolerations:
        - operator: Exists
      containers:
        - name: driver
          image: muster-dra-driver:0.9.0
          imagePullPolicy: IfNotPresent
          command: [muster-dra-driver, run]
          args:
            - --pod-uid=$(POD_UID)
            - --http=:9400
            - --metrics-tls-port=9401
          # Node and folders are variables, so that commands run by kubectl exec (doctor, health, checkpoint) have them too.
          env:
            - name: POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            - name: MUSTER_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: MUSTER_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # The host's /dev, /proc and /sys are below /host. The GPU driver is found there too, whether packages, the GPU
            # Operator or GKE installed it; the setting driver-root names another folder.
            - {name: MUSTER_ROOT, value: /host}
            - {name: MUSTER_CDI, value: /var/run/cdi}
          ports:
            - {name: metrics, containerPort: 9400}
            - {name: metrics-tls, containerPort: 9401}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 20
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 128Mi
          securityContext:
            # Making MIG instances, device nodes and compute modes goes through NVML and /dev; there is no narrower grant.
            privileged: true
            readOnlyRootFilesystem: true
          volumeMounts:
            # The kubelet and the driver open the same paths: these must be the same inside and outside.
            # Bidirectional: the memory that an MPS daemon shares with containers is mounted below the driver's folder.
            - {name: plugins, mountPath: /var/lib/kubelet/plugins, mountPropagation: Bidirectional}
            - {name: registry, mountPath: /var/lib/kubelet/plugins_registry}
            - {name: pod-resources, mountPath: /var/lib/kubelet/pod-resources, readOnly: true}
            - {name: cdi, mountPath: /var/run/cdi}
            - {name: host, mountPath: /host, readOnly: true, mountPropagation: HostToContainer}
            - {name: dev, mountPath: /host/dev}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: plugins, hostPath: {path: /var/lib/kubelet/plugins, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry, type: DirectoryOrCreate}}
        - {name: pod-resources, hostPath: {path: /var/lib/kubelet/pod-resources}}
        - {name: cdi, hostPath: {path: /var/run/cdi, type: DirectoryOrCreate}}
        - {name: host, hostPath: {path: /}}
        - {name: dev, hostPath: {path: /dev}}
        - {name: tmp, emptyDir: {}}
