module muster.dev/testbed

go 1.26.0

require github.com/NVIDIA/gpu-operator v1.8.3-0.20261012213100-5a9c8a8b3f5b

require (
	github.com/MakeNowJust/heredoc v1.0.0
	github.com/Mellanox/maintenance-operator/api v0.3.0
	github.com/NVIDIA/k8s-operator-libs v0.0.0-20260629200812-d720f2557494
	github.com/chai2010/gettext-go v1.0.3
	github.com/exponent-io/jsonpath v0.0.0-20210407135951-1de76d718b3f
	github.com/google/btree v1.1.3
	github.com/liggitt/tabwriter v0.0.0-20181228230101-89fcab3d43de
	github.com/mitchellh/go-wordwrap v1.0.1
	github.com/moby/term v0.5.2
	github.com/peterbourgon/diskv v2.0.1+incompatible
	github.com/russross/blackfriday/v2 v2.1.0
	k8s.io/cli-runtime v0.36.2
	k8s.io/kubectl v0.36.2
)
