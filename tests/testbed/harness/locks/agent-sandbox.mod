module muster.dev/testbed

go 1.27.0

require sigs.k8s.io/agent-sandbox v1.0.13

require (
	github.com/felixge/fgprof v0.9.5
)
