apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - namespace.yaml
  - quota.yaml
  - rbac.yaml
  - metrics-role.yaml
  - policy.yaml
  - classes.yaml
  - network.yaml
  - daemonset.yaml
