package vm

import (
	"cmp"
	"fmt"
	"math"
	"strings"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Sample returns what each new VM with a spec needs, for counting how many fit. The spec may be nil, and needs no image.
func Sample(view *state.View, namespace string, spec *berthv1.VM) (*feature.Sample, error) {
	if _, err := vmkind.VM.Check(cmp.Or(spec, &berthv1.VM{})); err != nil {
		return nil, err
	}
	const maxCPUs, maxGPUs = 1024, 64 // as in the schema
	name := cmp.Or(spec.GetSize(), "medium")
	d := definition{r: &berthv1.Resource{Namespace: namespace, Name: "sample"}, spec: spec, resolved: &berthv1.VMResolved{Size: sizeNamed(view, name)}}
	switch {
	case d.resolved.GetSize() == nil:
		return nil, problem.New(problem.NotFound, "size", "VM size %.80q does not exist", name).WithRemedy("choose one from %s", problem.Command("berth vm size list"))
	case spec.GetCpus() > maxCPUs || spec.GetGpus() > maxGPUs:
		return nil, problem.New(problem.Invalid, "", "a VM has at most %d vCPUs and %d GPUs", maxCPUs, maxGPUs)
	}
	if len(spec.GetNetworks())+len(spec.GetNats()) == 0 {
		d.resolved.DefaultNetwork, d.resolved.DefaultSecurityGroups = defaultNetwork(view, namespace)
	}
	d.resolved.Balloon = newVMHasBalloon(view, spec)
	sample := &feature.Sample{Job: d.job(), Size: d.describeSize(name)}
	config := configOf(sample.Job)
	config.Disks = nil // their volumes do not exist
	setConfig(sample.Job, config)
	return sample, addSpace(sample, view, spec)
}

// describeSize returns a text such as "size medium (2 vCPUs, 4 GiB)".
func (d definition) describeSize(name string) string {
	size := d.resources()
	count := func(n uint32, noun string) string {
		if n != 1 {
			noun += "s"
		}
		return fmt.Sprint(n, " ", noun)
	}
	parts := []string{count(size.GetCpus(), "vCPU"), bytesize.Format(size.GetMemoryMib() << 20)}
	if size.GetGpus() > 0 {
		parts = append(parts, count(size.GetGpus(), "GPU"))
	}
	if d.spec.GetCpus()+d.spec.GetGpus() > 0 || d.spec.GetMemoryMib() > 0 {
		return strings.Join(parts, ", ")
	}
	return fmt.Sprintf("size %s (%s)", name, strings.Join(parts, ", "))
}

// addSpace limits a sample by the pools of the disks that have a size.
func addSpace(sample *feature.Sample, view *state.View, spec *berthv1.VM) error {
	namespace := sample.Job.GetNamespace()
	root := cmp.Or(spec.Disk(vmkind.RootDisk).GetPool(), volumerules.DefaultPool(view, namespace))
	names, sizes := []string{root}, map[string]uint64{root: 0}
	for _, disk := range spec.GetDisks() {
		name := cmp.Or(disk.GetPool(), root)
		if _, listed := sizes[name]; !listed {
			names = append(names, name)
		}
		sizes[name] += min(disk.GetSizeMib(), 1<<48)
	}
	for _, name := range names {
		pool, err := volumerules.UsablePool(view, namespace, name)
		if err != nil {
			return err
		}
		if pool.Local() {
			sample.Notes = append(sample.Notes, fmt.Sprintf("With disks in the pool %s, these VMs would not restart on another host.", name))
		}
		if sizes[name] == 0 {
			continue
		}
		if n := copiesIn(view, pool, sizes[name]); sample.Space == nil || n < sample.Space.Copies {
			sample.Space = &feature.SampleSpace{Copies: n, Limit: "storage pool " + name + " is full"}
		}
	}
	return nil
}

// copiesIn returns how many volumes of a size fit in a pool.
func copiesIn(view *state.View, pool volumerules.Pool, mib uint64) int {
	space := volumerules.SpaceOf(view, pool)
	if !pool.Local() {
		return int(min(space.Free("")/mib, math.MaxInt32))
	}
	var n uint64
	for node := range view.Nodes("") {
		if pool.Serves(node) && !node.IsMachine() {
			n += min(space.Free(node.GetId())/mib, math.MaxInt32)
		}
	}
	return int(min(n, math.MaxInt32))
}
