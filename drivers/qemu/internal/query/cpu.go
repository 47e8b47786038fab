package query

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/berthd/berth/drivers/qemu/qmp"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// CPU returns the CPU of a QEMU's guest, and the names of all features that this QEMU knows. model is the name in
// its -cpu option. On x86, QEMU applies that option's flags to the expansion, but keeps the features of a named
// model that the host lacks, so those are removed here.
func CPU(ctx context.Context, mon *qmp.Monitor, model string) (cpu *berthv1.VMCPU, known []string, err error) {
	var vcpus []struct {
		Path   string `json:"qom-path"`
		Target string `json:"target"`
	}
	if err := mon.Run(ctx, "query-cpus-fast", nil, &vcpus); err != nil {
		return nil, nil, err
	} else if len(vcpus) == 0 {
		return nil, nil, errors.New("QEMU reports no vCPU")
	}
	cpu = &berthv1.VMCPU{}
	kind, unavailable := "full", []string(nil) // the only kind on ARM
	if vcpus[0].Target == "x86_64" {
		get := func(property string, value any) error {
			return mon.Run(ctx, "qom-get", map[string]string{"path": vcpus[0].Path, "property": property}, value)
		}
		kind = "static" // it has only features, each under one name
		if err := errors.Join(get("vendor", &cpu.Vendor), get("phys-bits", &cpu.AddressBits), get("unavailable-features", &unavailable)); err != nil {
			return nil, nil, err
		}
	}
	var expansion struct {
		Model struct{ Props map[string]any }
	}
	err = mon.Run(ctx, "query-cpu-model-expansion", map[string]any{"type": kind, "model": map[string]string{"name": model}}, &expansion)
	for _, name := range slices.Sorted(maps.Keys(expansion.Model.Props)) {
		if on, isFeature := expansion.Model.Props[name].(bool); isFeature {
			if known = append(known, name); on && !slices.Contains(unavailable, name) {
				cpu.Features = append(cpu.Features, name)
			}
		}
	}
	return cpu, known, err
}
