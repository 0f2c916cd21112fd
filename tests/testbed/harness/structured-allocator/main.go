// Answers which devices kube-scheduler's allocator gives claims on one node, for differential tests and `make bench-devices`.
//
// The first JSON value on standard input describes the node. Each further one is a question, and gets one line in reply.
// For a `claim`, that is the allocated devices, or an empty list if it does not fit. For `claims`, which are allocated
// together on the question's own `machine`, it is an `answer`.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	core "k8s.io/api/core/v1"
	resource "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/dynamic-resource-allocation/api"
	"k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/structured"
)

// As long as kube-scheduler searches on one node.
const filterTimeout = 10 * time.Second

// The defaults of Kubernetes 1.38, and derived attributes, which only claims that have some depend on.
var features = structured.Features{
	AdminAccess:             true,
	ConsumableCapacity:      true,
	DerivedAttributes:       true,
	DeviceBindingAndStatus:  true,
	DeviceTaints:            true,
	FractionalCapacityRange: true,
	ListTypeAttributes:      true,
	OptionalNodeOperations:  true,
	PartitionableDevices:    true,
	PrioritizedList:         true,
}

type machine struct {
	Slices  []*resource.ResourceSlice
	Classes classes
}

type question struct {
	Allocated []string
	Claim     resource.DeviceClaim
	Claims    []resource.DeviceClaim
	Machine   machine
}

type devices = []resource.DeviceRequestAllocationResult

// The devices of each claim, or none if they do not fit together.
type answer struct {
	Results  []devices `json:"results"`
	Error    string    `json:"error"`
	TimedOut bool      `json:"timedOut"`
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

// The `allocated` devices are in the pool of the first slice.
func allocate(on machine, allocated []string, wanted []resource.DeviceClaim, selectors *cel.Cache) ([]devices, error) {
	spec := on.Slices[0].Spec
	state := structured.AllocatedState{AllocatedDevices: sets.New[structured.DeviceID]()}
	for _, device := range allocated {
		state.AllocatedDevices.Insert(structured.MakeDeviceID(spec.Driver, spec.Pool.Name, device))
	}
	var slices []*api.ResourceSlice
	for _, published := range on.Slices {
		slice := &api.ResourceSlice{}
		check(api.Convert_v1_ResourceSlice_To_api_ResourceSlice(published, slice, nil))
		slices = append(slices, slice)
	}
	ctx, cancel := context.WithTimeout(context.Background(), filterTimeout)
	defer cancel()
	allocator, err := structured.NewAllocator(ctx, features, state, on.Classes, slices, selectors)
	check(err)
	node := &core.Node{}
	node.Name = *spec.NodeName
	var claims []*resource.ResourceClaim
	for _, each := range wanted {
		claims = append(claims, &resource.ResourceClaim{Spec: resource.ResourceClaimSpec{Devices: each}})
	}
	results, err := allocator.Allocate(ctx, node, claims)
	given := []devices{}
	for _, result := range results {
		given = append(given, result.Devices.Results)
	}
	return given, err
}

func reply(on machine, asked question, selectors *cel.Cache) any {
	if len(asked.Claims) == 0 {
		given, err := allocate(on, asked.Allocated, []resource.DeviceClaim{asked.Claim}, selectors)
		check(err)
		return append(given, devices{})[0]
	}
	given, err := allocate(asked.Machine, asked.Allocated, asked.Claims, selectors)
	if err != nil {
		return answer{Results: given, Error: err.Error(), TimedOut: errors.Is(err, context.DeadlineExceeded)}
	}
	return answer{Results: given}
}

func main() {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var on machine
	check(in.Decode(&on))
	selectors := cel.NewCache(100, cel.Features{EnableConsumableCapacity: true, EnableListTypeAttributes: true})
	for {
		var asked question
		check(in.Decode(&asked))
		check(out.Encode(reply(on, asked, selectors)))
	}
}

func check(err error) {
	if errors.Is(err, io.EOF) {
		os.Exit(0)
	} else if err != nil {
		log.Fatal(err)
	}
}
