apiVersion: v1
kind: Namespace
metadata:
  name: muster-system
  # Deleting the namespace would delete the records in it.
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
  labels:
    app.kubernetes.io/name: muster-records
    # The driver makes device nodes and MIG instances; nothing else of Muster needs privileges.
    pod-security.kubernetes.io/enforce: privileged
