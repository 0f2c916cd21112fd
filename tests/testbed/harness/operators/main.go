// Command operators runs the unchanged controllers of Kubeflow's MPI operator, training operator and Trainer, or KubeRay.
//
// The first argument chooses the project. The main packages of Kubeflow's operators listen on all interfaces, and
// KubeRay's does not compile with the libraries of Kueue, which keep the build short. This one opens no port, so there are
// no metrics, probes or validating webhooks. The kubeconfig comes from $KUBECONFIG.
package main

import (
	"context"
	"flag"
	"os"

	mpioptions "github.com/kubeflow/mpi-operator/cmd/mpi-operator/app/options"
	mpiclient "github.com/kubeflow/mpi-operator/pkg/client/clientset/versioned"
	mpischeme "github.com/kubeflow/mpi-operator/pkg/client/clientset/versioned/scheme"
	mpiinformers "github.com/kubeflow/mpi-operator/pkg/client/informers/externalversions"
	mpicontroller "github.com/kubeflow/mpi-operator/pkg/controller"
	trainerconfig "github.com/kubeflow/trainer/v2/pkg/apis/config/v1alpha1"
	trainerapi "github.com/kubeflow/trainer/v2/pkg/apis/trainer/v1alpha1"
	trainercontrollers "github.com/kubeflow/trainer/v2/pkg/controller"
	trainerruntimes "github.com/kubeflow/trainer/v2/pkg/runtime/core"
	trainingapi "github.com/kubeflow/training-operator/pkg/apis/kubeflow.org/v1"
	trainingconfig "github.com/kubeflow/training-operator/pkg/config"
	trainingcontrollers "github.com/kubeflow/training-operator/pkg/controller.v1"
	trainingcommon "github.com/kubeflow/training-operator/pkg/controller.v1/common"
	rayconfig "github.com/ray-project/kuberay/ray-operator/apis/config/v1alpha1"
	rayapi "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	"github.com/ray-project/kuberay/ray-operator/controllers/ray"
	"github.com/ray-project/kuberay/ray-operator/controllers/ray/batchscheduler"
	rayutils "github.com/ray-project/kuberay/ray-operator/controllers/ray/utils"
	"github.com/ray-project/kuberay/ray-operator/controllers/ray/utils/dashboardclient"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	ctrlcontroller "sigs.k8s.io/controller-runtime/pkg/controller"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	jobsets "sigs.k8s.io/jobset/api/jobset/v1alpha2"
	podgroups "sigs.k8s.io/scheduler-plugins/apis/scheduling/v1alpha1"
	podgroupclient "sigs.k8s.io/scheduler-plugins/pkg/generated/clientset/versioned"
	volcano "volcano.sh/apis/pkg/apis/scheduling/v1beta1"
)

func main() {
	run := map[string]func(context.Context, []string){
		"mpi-operator": mpi, "training-operator": training, "trainer": trainer, "kuberay": kuberay,
	}
	if len(os.Args) < 2 || run[os.Args[1]] == nil {
		klog.Exit("usage: operators mpi-operator|training-operator|trainer|kuberay [flags]")
	}
	ctrl.SetLogger(klog.Background())
	run[os.Args[1]](ctrl.SetupSignalHandler(), os.Args[2:])
}

func must(err error) {
	if err != nil {
		klog.ExitDepth(1, err)
	}
}

func connection(qps, burst int) *rest.Config {
	config := ctrl.GetConfigOrDie()
	config.QPS, config.Burst = float32(qps), burst
	return config
}

func newManager(qps, burst int) ctrl.Manager {
	manager, err := ctrl.NewManager(connection(qps, burst), ctrl.Options{Metrics: metrics.Options{BindAddress: "0"}})
	must(err)
	return manager
}

// mpi takes the flags of the released program, with their defaults.
func mpi(ctx context.Context, args []string) {
	options := mpioptions.NewServerOption()
	options.AddFlags(flag.CommandLine)
	must(flag.CommandLine.Parse(args))
	must(mpischeme.AddToScheme(scheme.Scheme))
	config := connection(options.QPS, options.Burst)
	core, jobs := kubernetes.NewForConfigOrDie(config), mpiclient.NewForConfigOrDie(config)
	coreCache, jobCache := informers.NewSharedInformerFactory(core, 0), mpiinformers.NewSharedInformerFactory(jobs, 0)
	var groups podgroupclient.Interface
	if options.GangSchedulingName != "" {
		groups = podgroupclient.NewForConfigOrDie(config)
	}
	v1 := coreCache.Core().V1()
	controller, err := mpicontroller.NewMPIJobController(ctx, core, jobs, nil, groups,
		v1.ConfigMaps(), v1.Secrets(), v1.Services(), coreCache.Batch().V1().Jobs(), v1.Pods(),
		coreCache.Scheduling().V1().PriorityClasses(), jobCache.Kubeflow().V2beta1().MPIJobs(), options)
	must(err)
	coreCache.Start(ctx.Done())
	jobCache.Start(ctx.Done())
	if controller.PodGroupCtrl != nil {
		controller.PodGroupCtrl.StartInformerFactory(ctx.Done())
	}
	must(controller.Run(options.Threadiness, ctx.Done()))
}

// training takes --enable-scheme and --gang-scheduler-name as the released program does.
func training(ctx context.Context, args []string) {
	var kinds trainingcontrollers.EnabledSchemes
	flag.Var(&kinds, "enable-scheme", "a kind to reconcile, such as pytorchjob; may be repeated")
	scheduler := flag.String("gang-scheduler-name", "", "write PodGroups of scheduler-plugins for this scheduler")
	must(flag.CommandLine.Parse(args))
	trainingconfig.Config.PyTorchInitContainerImage = trainingconfig.PyTorchInitContainerImageDefault
	trainingconfig.Config.PyTorchInitContainerTemplateFile = trainingconfig.PyTorchInitContainerTemplateFileDefault
	trainingconfig.Config.PyTorchInitContainerMaxTries = trainingconfig.PyTorchInitContainerMaxTriesDefault
	must(trainingapi.AddToScheme(scheme.Scheme))
	must(podgroups.AddToScheme(scheme.Scheme))
	manager := newManager(20, 30)
	gangs := trainingcommon.GenNonGangSchedulerSetupFunc()
	if *scheduler != "" {
		gangs = trainingcommon.GenSchedulerPluginsSetupFunc(manager.GetClient(), *scheduler)
	}
	for _, kind := range kinds {
		must(trainingcontrollers.SupportedSchemeReconciler[kind](manager, gangs, 1))
	}
	must(manager.Start(ctx))
}

// trainer takes no flags. JobSet has to be installed first.
func trainer(ctx context.Context, _ []string) {
	must(trainerapi.AddToScheme(scheme.Scheme))
	must(jobsets.AddToScheme(scheme.Scheme))
	must(podgroups.AddToScheme(scheme.Scheme))
	must(volcano.AddToScheme(scheme.Scheme))
	manager := newManager(50, 100)
	runtimes, err := trainerruntimes.New(ctx, manager.GetClient(), manager.GetFieldIndexer(), &trainerconfig.Configuration{})
	must(err)
	_, err = trainercontrollers.SetupControllers(manager, runtimes, ctrlcontroller.Options{}, nil)
	must(err)
	must(manager.Start(ctx))
}

// kuberay takes --batch-scheduler as the released program does.
func kuberay(ctx context.Context, args []string) {
	var config rayconfig.Configuration
	flag.StringVar(&config.BatchScheduler, "batch-scheduler", "", "write the PodGroups of this scheduler")
	must(flag.CommandLine.Parse(args))
	must(rayapi.AddToScheme(scheme.Scheme))
	manager := newManager(100, 200)
	batch, err := batchscheduler.NewSchedulerManager(ctx, config, manager.GetConfig(), manager.GetClient())
	must(err)
	batch.AddToScheme(manager.GetScheme())
	clusters := ray.RayClusterReconcilerOptions{BatchSchedulerManager: batch}
	jobs := ray.RayJobReconcilerOptions{BatchSchedulerManager: batch}
	must(ray.NewReconciler(manager, clusters).SetupWithManager(manager, 1))
	must(ray.NewRayJobReconciler(ctx, manager, jobs, noRay{}).SetupWithManager(manager, 1))
	must(ray.NewRayServiceReconciler(ctx, manager, noRay{}).SetupWithManager(manager, 1))
	must(manager.Start(ctx))
}

// noRay gives KubeRay its own fakes of Ray's dashboard and proxy: no container runs on simulated nodes.
type noRay struct{}

type dashboard = dashboardclient.RayDashboardClientInterface
type proxy = rayutils.RayHttpProxyClientInterface

func (noRay) GetDashboardClient(context.Context, ctrl.Manager) func(*rayapi.RayCluster, string) (dashboard, error) {
	return func(*rayapi.RayCluster, string) (dashboard, error) { return &rayutils.FakeRayDashboardClient{}, nil }
}

func (noRay) GetHttpProxyClient(ctrl.Manager) func(string, string, string, int) proxy {
	return func(string, string, string, int) proxy { return &rayutils.FakeRayHttpProxyClient{IsHealthy: true} }
}
