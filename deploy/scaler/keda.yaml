# Lets KEDA call Muster's scaler (docs/reference/autoscaling.md). Apply it after you have installed KEDA in the namespace keda.
# The scaler fills this Secret with a client certificate, and renews it.
apiVersion: v1
kind: Secret
metadata: {name: muster-scaler-client, namespace: keda}
type: Opaque
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: muster-scaler, namespace: keda}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [muster-scaler-client]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: muster-scaler, namespace: keda}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: muster-scaler}
subjects:
  - {kind: ServiceAccount, namespace: muster-system, name: muster-scaler}
---
# Every team's ScaledObjects can refer to this, but only KEDA sees the key. KEDA tells the scaler the namespace of the
# ScaledObject, and the scaler answers only about that namespace.
apiVersion: keda.sh/v1alpha1
kind: ClusterTriggerAuthentication
metadata: {name: muster-scaler}
spec:
  secretTargetRef:
    - {parameter: caCert, name: muster-scaler-client, key: ca.crt}
    - {parameter: tlsClientCert, name: muster-scaler-client, key: client.crt}
    - {parameter: tlsClientKey, name: muster-scaler-client, key: client.key}
