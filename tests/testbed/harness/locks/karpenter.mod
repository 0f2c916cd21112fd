module muster.dev/testbed

go 1.27.0

require sigs.k8s.io/karpenter v1.16.0

require (
	github.com/Pallinder/go-randomdata v1.2.0
	github.com/awslabs/operatorpkg v0.0.0-20261002163259-5e8ed3699dea
	github.com/evanphx/json-patch v5.9.11+incompatible
	github.com/mitchellh/hashstructure/v2 v2.0.2
	github.com/patrickmn/go-cache v2.1.0+incompatible
	github.com/samber/lo v1.53.0
	k8s.io/autoscaler/vertical-pod-autoscaler v1.7.0
	k8s.io/gengo/v2 v2.0.0-20260408192533-25e2208e0dc3
)

// The vertical pod autoscaler asks for it, and all of Kubernetes' libraries would be compiled again.
exclude github.com/fxamacker/cbor/v2 v2.9.2
