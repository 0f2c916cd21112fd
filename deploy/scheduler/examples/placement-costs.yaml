# How much longer jobs run across racks, and how fast they run on each GPU model. Measure your own figures.
apiVersion: muster.dev/v1alpha1
kind: ScoringPolicy
metadata:
  name: tight
spec:
  appliesTo: {cluster: true}
  preset: packing
  runTime:
    crossingPercent: {rack: 25}
    gpuSpeeds: {H100: 0.5, A100: 0.25}
