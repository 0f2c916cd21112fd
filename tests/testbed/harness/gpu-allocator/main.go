// Answers which GPUs NVIDIA's device plugin prefers for a pod on one node, for `make bench-devices`.
//
// The first JSON value on standard input has the types of the links between each pair of GPUs. Each further one is a
// question, and gets one line in reply: the indices of the chosen GPUs.
package main

import (
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"

	"github.com/NVIDIA/go-gpuallocator/gpuallocator"
)

type question struct {
	Free  []int
	Count int
}

func main() {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var links [][][]gpuallocator.P2PLink
	check(in.Decode(&links))
	gpus := make([]*gpuallocator.Device, len(links))
	for a, peers := range links {
		gpus[a] = &gpuallocator.Device{Index: a, Links: map[int][]gpuallocator.P2PLink{}}
		for b, between := range peers {
			gpus[a].Links[b] = between
		}
	}
	for {
		var asked question
		check(in.Decode(&asked))
		var free []*gpuallocator.Device
		for _, index := range asked.Free {
			free = append(free, gpus[index])
		}
		chosen := []int{}
		for _, gpu := range gpuallocator.NewBestEffortPolicy().Allocate(free, nil, asked.Count) {
			chosen = append(chosen, gpu.Index)
		}
		check(out.Encode(chosen))
	}
}

func check(err error) {
	if errors.Is(err, io.EOF) {
		os.Exit(0)
	} else if err != nil {
		log.Fatal(err)
	}
}
