# A small model whose replicas each get a MIG partition. The playground has no gateway and no endpoint picker.
apiVersion: inference.networking.k8s.io/v1
kind: InferencePool
metadata: {name: embed, namespace: serving}
spec:
  selector:
    matchLabels: {app: embed}
  targetPorts: [{number: 8000}]
  endpointPickerRef: {name: embed-epp, port: {number: 9002}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: embed, namespace: serving}
spec:
  spec:
    devices:
      requests:
        - name: partition
          exactly:
            deviceClassName: mig.muster.dev
            selectors:
              - cel:
                  expression: device.attributes["gpu.muster.dev"].profile == "2g.20gb"
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: embed, namespace: serving}
spec:
  replicas: 3
  selector:
    matchLabels: {app: embed}
  template:
    metadata:
      labels: {app: embed}
    spec:
      nodeSelector: {node.kubernetes.io/instance-type: hgx-h100}
      containers:
        - {name: server, image: "registry.k8s.io/pause:3.10", resources: {claims: [{name: partition}]}}
      resourceClaims:
        - {name: partition, resourceClaimTemplateName: embed}
