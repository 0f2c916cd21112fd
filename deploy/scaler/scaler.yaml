# Tells KEDA and Prometheus for how many replicas of a workload there is room (docs/reference/autoscaling.md).
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster-scaler
  namespace: muster-system
---
# The scaler fills this Secret with its certificates, and renews them.
apiVersion: v1
kind: Secret
metadata:
  name: muster-scaler-tls
  namespace: muster-system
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
  - {kind: ServiceAccount, namespace: muster-system, name: muster-scaler}
---
# It asks the scheduler through the API server, as kubectl muster does.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: muster-scaler
  namespace: muster-system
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
  namespace: muster-system
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-scaler}
subjects:
  - {kind: ServiceAccount, namespace: muster-system, name: muster-scaler}
---
apiVersion: v1
kind: Service
metadata:
  name: muster-scaler
  namespace: muster-system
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
  namespace: muster-system
  labels: {app.kubernetes.io/name: muster-scaler}
spec:
  # It remembers for how long there has been room. Without it, autoscalers leave the replicas as they are.
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: muster-scaler}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: muster-scaler
    spec:
      serviceAccountName: muster-scaler
      securityContext:
        runAsNonRoot: true # the user is that of the image, or the one that OpenShift gives the namespace
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: scaler
          image: muster-gateway:0.9.0
          imagePullPolicy: IfNotPresent
          command: [muster-gateway, scaler]
          args:
            - --scheduler=$(NAMESPACE)/https:muster-scheduler:webhook
            - --namespace=$(NAMESPACE)
            - --port=9455
            - --metrics-port=9456
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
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
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        # Holds the server's key, which must not reach a disk.
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
