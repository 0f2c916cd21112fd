// Answers which devices kube-scheduler's allocator gives a claim on one node, for `make bench-devices`.
//
// The first JSON value on standard input describes the node. Each further one is a question, and gets one line in
// reply: the allocated devices, or an empty list if the claim does not fit.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	core "k8s.io/api/core/v1"
	resource "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/structured"
)

type machine struct {
	Slices  []*resource.ResourceSlice
	Classes classes
}

type question struct {
	Allocated []string
	Claim     resource.DeviceClaim
}

type classes []*resource.DeviceClass

func (all classes) List() ([]*resource.DeviceClass, error) { return all, nil }

func (all classes) Get(name string) (*resource.DeviceClass, error) {
	for _, class := range all {
		if class.Name == name {
			return class, nil
		}
	}
	return nil, fmt.Errorf("no DeviceClass %s", name)
}

func allocate(on machine, asked question, selectors *cel.Cache) ([]resource.DeviceRequestAllocationResult, error) {
	spec := on.Slices[0].Spec
	state := structured.AllocatedState{AllocatedDevices: sets.New[structured.DeviceID]()}
	for _, device := range asked.Allocated {
		state.AllocatedDevices.Insert(structured.MakeDeviceID(spec.Driver, spec.Pool.Name, device))
	}
	features := structured.Features{PartitionableDevices: true, PrioritizedList: true}
	allocator, err := structured.NewAllocator(context.Background(), features, state, on.Classes, on.Slices, selectors)
	if err != nil {
		return nil, err
	}
	node := &core.Node{}
	node.Name = *spec.NodeName
	claim := &resource.ResourceClaim{Spec: resource.ResourceClaimSpec{Devices: asked.Claim}}
	results, err := allocator.Allocate(context.Background(), node, []*resource.ResourceClaim{claim})
	if len(results) == 0 {
		return []resource.DeviceRequestAllocationResult{}, err
	}
	return results[0].Devices.Results, err
}

func main() {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var on machine
	check(in.Decode(&on))
	selectors := cel.NewCache(100, cel.Features{})
	for {
		var asked question
		check(in.Decode(&asked))
		devices, err := allocate(on, asked, selectors)
		check(err)
		check(out.Encode(devices))
	}
}

func check(err error) {
	if errors.Is(err, io.EOF) {
		os.Exit(0)
	} else if err != nil {
		log.Fatal(err)
	}
}
