{{- if and (include "muster.schedules" .) (eq .Values.certificates.source "cert-manager") }}
# Certificates by cert-manager: an authority of Muster's own, the server's certificate, and the one that kube-scheduler
# shows. Nothing else may be signed by this authority: who has a client certificate of it may ask the extender.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: muster-self-signed
  namespace: {{ .Release.Namespace }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: muster-authority
  namespace: {{ .Release.Namespace }}
spec:
  isCA: true
  commonName: muster-authority
  secretName: muster-authority
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: muster-self-signed, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: muster-authority
  namespace: {{ .Release.Namespace }}
spec:
  ca: {secretName: muster-authority}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: muster-scheduler
  namespace: {{ .Release.Namespace }}
spec:
  secretName: muster-scheduler-tls
  commonName: muster-scheduler
  dnsNames:
    - muster-scheduler.{{ .Release.Namespace }}.svc
    - muster-scheduler.{{ .Release.Namespace }}.svc.cluster.local
    - localhost # kubectl port-forward
  usages: [digital signature, key encipherment, server auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {name: muster-authority, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: muster-extender-client
  namespace: {{ .Release.Namespace }}
spec:
  secretName: muster-extender-client
  commonName: kube-scheduler
  usages: [digital signature, client auth]
  # Renewed by hand on the control plane's machines (docs/guides/extender.md), so it lasts a year.
  duration: 8760h
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: muster-authority, kind: Issuer}
{{- if (.Values.gateway).enabled }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: muster-gateway
  namespace: {{ .Release.Namespace }}
spec:
  secretName: muster-gateway-tls
  commonName: muster-gateway
  dnsNames:
    - muster-gateway.{{ .Release.Namespace }}.svc
    - muster-gateway.{{ .Release.Namespace }}.svc.cluster.local
  usages: [digital signature, key encipherment, server auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {name: muster-authority, kind: Issuer}
{{- end }}
{{- end }}
