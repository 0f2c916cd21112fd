# The ways in which published manifests request a GPU with a NIC. GPU_CLASS and NIC_CLASS stand for the cluster's classes.
# `templates` has the requests of each ResourceClaimTemplate, and `claims` those of each ResourceClaim that the pod names.
one claim:
  templates:
    pair:
      - {name: gpu, exactly: {deviceClassName: GPU_CLASS}}
      - {name: nic, exactly: {deviceClassName: NIC_CLASS}}
  spec:
    containers: [{name: main, resources: {claims: [{name: pair}]}}]
    resourceClaims: [{name: pair, resourceClaimTemplateName: pair}]

separate claims:
  templates: &separate
    gpu: [{name: gpu, exactly: {deviceClassName: GPU_CLASS}}]
    nic: [{name: nic, exactly: {deviceClassName: NIC_CLASS}}]
  spec:
    containers: [{name: main, resources: {claims: [{name: gpu}, {name: nic}]}}]
    resourceClaims:
      - {name: nic, resourceClaimTemplateName: nic}
      - {name: gpu, resourceClaimTemplateName: gpu}

GPU resource beside a claim that no container names:
  templates: *separate
  spec:
    containers: [{name: main, resources: {limits: {nvidia.com/gpu: "1"}}}]
    resourceClaims: [{name: nic, resourceClaimTemplateName: nic}]

GPU resource beside a named claim with alternatives:
  claims:
    nic:
      - name: nic
        firstAvailable:
          - {name: absent, deviceClassName: NIC_CLASS, selectors: [{cel: {expression: "device.driver == 'absent.example.com'"}}]}
          - {name: many, deviceClassName: NIC_CLASS, count: 32}
          - {name: one, deviceClassName: NIC_CLASS}
  spec:
    containers: [{name: main, resources: {limits: {nvidia.com/gpu: "1"}, claims: [{name: nic}]}}]
    resourceClaims: [{name: nic, resourceClaimName: nic}]

listed resources, as requests and limits:
  spec:
    containers:
      - name: main
        resources:
          requests: &efa {nvidia.com/gpu: "1", vpc.amazonaws.com/efa: "1"}
          limits: *efa

listed resource beside a GPU claim:
  templates: *separate
  spec:
    containers: [{name: main, resources: {limits: {vpc.amazonaws.com/efa: "1"}, claims: [{name: gpu}]}}]
    resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]

resource of a class:
  spec:
    containers: [{name: main, resources: {limits: {nvidia.com/gpu: "1", example.com/nic: "1"}}}]

implicit resource of a class:
  spec:
    containers: [{name: main, resources: {limits: {nvidia.com/gpu: "1", deviceclass.resource.kubernetes.io/NIC_CLASS: "1"}}}]

init container and sidecar:
  spec:
    initContainers:
      - {name: check-links, resources: {limits: *efa}}
      - {name: proxy, restartPolicy: Always}
    containers: [{name: main, resources: {limits: *efa}}]

two GPUs and two NICs:
  spec:
    containers: [{name: main, resources: {limits: {nvidia.com/gpu: "2", vpc.amazonaws.com/efa: "2"}}}]

two containers:
  templates: *separate
  spec:
    containers:
      - {name: prefill, resources: {claims: [{name: a}, {name: d}]}}
      - {name: decode, resources: {claims: [{name: b}, {name: c}]}}
    resourceClaims:
      - {name: a, resourceClaimTemplateName: gpu}
      - {name: b, resourceClaimTemplateName: gpu}
      - {name: c, resourceClaimTemplateName: nic}
      - {name: d, resourceClaimTemplateName: nic}
