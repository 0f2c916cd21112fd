// Runs the GPU Operator's upgrade state machine, without the rest of the Operator.
//
// controllers/gpu_operator.py compiles this file together with the Operator's own gpuPodSpecFilter.
// Usage: upgrades NAMESPACE POLICY, where POLICY is driver.upgradePolicy as JSON.
package main

import (
	"encoding/json"
	"log"
	"os"
	"time"

	"github.com/NVIDIA/k8s-operator-libs/api/upgrade/v1alpha1"
	"github.com/NVIDIA/k8s-operator-libs/pkg/upgrade"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

func main() {
	ctrl.SetLogger(klog.Background())
	ctx, config := ctrl.SetupSignalHandler(), ctrl.GetConfigOrDie()
	var policy v1alpha1.DriverUpgradePolicySpec
	if err := json.Unmarshal([]byte(os.Args[2]), &policy); err != nil {
		log.Fatal(err)
	}
	reader, err := client.New(config, client.Options{})
	if err != nil {
		log.Fatal(err)
	}
	upgrade.SetDriverName("gpu")
	manager, err := upgrade.NewClusterUpgradeStateManager(ctrl.Log, config, &record.FakeRecorder{}, upgrade.StateOptions{})
	if err != nil {
		log.Fatal(err)
	}
	manager = manager.WithPodDeletionEnabled(gpuPodSpecFilter(ctx, reader)).WithValidationEnabled("app=nvidia-operator-validator")
	for ; ctx.Err() == nil; time.Sleep(500 * time.Millisecond) {
		state, err := manager.BuildState(ctx, os.Args[1], map[string]string{"app": "nvidia-driver-daemonset"})
		if err == nil {
			err = manager.ApplyState(ctx, state, &policy)
		}
		if err != nil {
			log.Print(err)
		}
	}
}
