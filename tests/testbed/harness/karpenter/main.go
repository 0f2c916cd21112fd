// Karpenter's controllers with its kwok provider, listening on loopback only.
package main

import (
	"github.com/samber/lo"
	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	kwok "sigs.k8s.io/karpenter/kwok/cloudprovider"
	"sigs.k8s.io/karpenter/pkg/cloudprovider"
	"sigs.k8s.io/karpenter/pkg/controllers"
	"sigs.k8s.io/karpenter/pkg/controllers/state"
	"sigs.k8s.io/karpenter/pkg/operator"
)

// Karpenter has flags for its ports, but none for their addresses.
func onLoopback(config *rest.Config, options manager.Options) (manager.Manager, error) {
	options.Metrics.BindAddress = "0"
	options.HealthProbeBindAddress = "127.0.0.1" + options.HealthProbeBindAddress
	return manager.New(config, options)
}

func main() {
	ctrl.NewManager = onLoopback
	lo.Must0(cloudprovider.SetCapacityTypeClassResolver(kwok.CapacityTypes))
	cloudprovider.SetNodeClaimPriceProvider(kwok.NodeClaimPriceProvider{})
	ctx, op := operator.NewOperator()
	types := lo.Must(kwok.ConstructInstanceTypes(ctx))
	api := op.GetClient()
	cloud := kwok.NewCloudProvider(ctx, api, types)
	cluster := state.NewCluster(op.Clock, api, cloud)
	all := controllers.NewControllers(ctx, op.Manager, op.Clock, api, op.EventRecorder, cloud, cloud, cluster, op.InstanceTypeStore,
		op.PredictionStore)
	op.WithControllers(ctx, all...).Start(ctx)
}
