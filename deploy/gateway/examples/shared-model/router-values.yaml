# Values for the chart llm-d-router-gateway. docs/guides/shared-model.md has the command, which adds the pods' label and
# router.yaml.
router:
  epp:
    image: {tag: v1.0.0, pullPolicy: IfNotPresent} # the chart in the repository would run the image of the branch main
    pluginsConfigFile: muster # the key in pluginsCustomConfig that holds router.yaml
    flags: {secure-serving: false} # Envoy calls the router without TLS
  inferencePool: {failureMode: FailClose} # as envoy-gateway.yaml behaves: 503 while the router is down
