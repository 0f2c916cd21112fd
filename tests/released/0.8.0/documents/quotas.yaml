apiVersion: muster.dev/v1alpha1
kind: Quotas
spec:
  tenants:
  - name: a
    nominal: 24
    borrow: 8
  - name: b
    nominal: 8
  - name: chat
    nominal: 8
