# What the scheduler needs to run. The rest is by choice, see docs/reference/installation.md: certificates.yaml (cert-manager),
# webhook.yaml and job-policy.yaml, or webhook-policy.yaml; kueue.yaml, ownership.yaml, queue-policy.yaml, binding.yaml,
# driver-upgrades.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - namespace.yaml
  - quota.yaml
  - crd.yaml
  - document-crds.yaml
  - rbac.yaml
  - metrics-role.yaml
  - suspension.yaml
  - planned-rank.yaml
  - device-fence.yaml
  - extended-resources.yaml
  - readers.yaml
  - deployment.yaml
  - service.yaml
  - disruption.yaml
  - network.yaml
  # These two keep the decision log and the record of jobs, on a volume of the default storage class.
  - observer.yaml
  - decisions.yaml
