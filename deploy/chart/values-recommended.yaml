# For clusters that keep the GPU Operator or another device plugin (docs/guides/install.md).
#
#   helm install muster deploy/chart -n muster-system --create-namespace \
#     -f deploy/chart/values-recommended.yaml --set image.registry=REGISTRY

driver:
  # The device plugin keeps assigning the GPUs, so nothing privileged is installed.
  enabled: false
