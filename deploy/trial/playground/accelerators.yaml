# Four cards of another vendor.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: accelerators
spec:
  spec:
    devices:
      requests:
        - name: cards
          exactly:
            deviceClassName: accelerator.muster.dev
            count: 4
            selectors:
              - cel:
                  expression: device.attributes["gpu.muster.dev"].productName == "MI300X"
---
apiVersion: v1
kind: Pod
metadata:
  name: accelerators
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: ubuntu:24.04
      command: [sh, -c, env | grep MUSTER_DEVICES_ && sleep infinity]
      resources: {claims: [{name: cards}]}
  resourceClaims:
    - {name: cards, resourceClaimTemplateName: accelerators}
