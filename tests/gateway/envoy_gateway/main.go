// Envoy Gateway without its other commands, which take several times as long to compile. `server` is its controller.
// `translate` runs manifests through its translators, and prints the statuses and the xDS resources as JSON.
package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"os"

	"google.golang.org/protobuf/encoding/protojson"
	ctrl "sigs.k8s.io/controller-runtime"
	gwapiv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/envoyproxy/gateway/api/v1alpha1"
	"github.com/envoyproxy/gateway/internal/cmd"
	"github.com/envoyproxy/gateway/internal/gatewayapi"
	"github.com/envoyproxy/gateway/internal/gatewayapi/resource"
	"github.com/envoyproxy/gateway/internal/logging"
	"github.com/envoyproxy/gateway/internal/xds/translator"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if os.Args[1] == "translate" {
		translate()
		return
	}
	server := cmd.GetServerCommand(func(runner string, err error) { log.Fatal(runner, ": ", err) })
	server.SetArgs(os.Args[2:])
	if err := server.ExecuteContext(ctrl.SetupSignalHandler()); err != nil {
		log.Fatal(err)
	}
}

func translate() {
	// Loading validates each object against its CRD.
	resources := must(resource.LoadResourcesFromYAMLBytes(must(io.ReadAll(os.Stdin)), false, nil))
	logger := logging.DefaultLogger(os.Stderr, v1alpha1.LogLevelError)
	first := &gatewayapi.Translator{
		GatewayControllerName:   string(resources.GatewayClass.Spec.ControllerName),
		GatewayClassName:        gwapiv1.ObjectName(resources.GatewayClass.Name),
		ControllerNamespace:     "envoy-gateway-system",
		EndpointRoutingDisabled: true,
		EnvoyPatchPolicyEnabled: true,
		BackendEnabled:          true,
		Logger:                  logger,
	}
	result := must(first.Translate(context.Background(), resources))
	xds := map[string][]json.RawMessage{}
	patches := []any{}
	for _, gateway := range result.XdsIR {
		second := &translator.Translator{Logger: logger, FilterOrder: gateway.FilterOrder}
		table := must(second.Translate(context.Background(), gateway))
		for kind, items := range table.XdsResources {
			for _, item := range items {
				xds[kind] = append(xds[kind], must(protojson.MarshalOptions{UseProtoNames: true}.Marshal(item)))
			}
		}
		for _, status := range table.EnvoyPatchPolicyStatuses {
			patches = append(patches, status)
		}
	}
	must(os.Stdout.Write(must(json.Marshal(map[string]any{"resources": result.Resources, "patches": patches, "xds": xds}))))
}
