package slurm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// scratchResources are the names under which sites offer local disk space.
var scratchResources = []string{"lscratch", "scratch", "localscratch", "tmp", "tmpfs", "tmpspace", "localtmp", "nvme", "ssd"}

// resolveGRES returns a request in which a site's names are replaced by GPU models and kinds of devices.
func resolveGRES(asked *berthv1.SlurmOptions, site map[string]string) (*berthv1.SlurmOptions, error) {
	o := proto.CloneOf(asked)
	if meaning, ok := site["gpu:"+o.GetGpuModel()]; ok {
		_, o.GpuModel, _ = strings.Cut(meaning, ":")
	}
	devices := map[string]uint32{}
	for _, name := range slices.Sorted(maps.Keys(asked.GetGres())) {
		count, meaning := asked.GetGres()[name], cmp.Or(site[name], name)
		switch kind, model, _ := strings.Cut(meaning, ":"); {
		case count == 0 || count > maxCount:
			return nil, problem.New(problem.Invalid, "--gres", "the count of %.40q is not between 1 and %d", name, maxCount)
		case kind != "gpu":
			devices[meaning] += count
		case o.GetGpus()+o.GetGpusPerNode()+o.GetGpusPerTask() > 0:
			return nil, problem.New(problem.Invalid, "--gres", "%.40q selects GPUs, and the job already asks for some", name)
		default:
			o.GpusPerNode, o.GpuModel = count, model
		}
	}
	o.Gres = devices
	return o, nil
}

// hasDevices reports whether a node has the number of devices of each kind.
func hasDevices(n *berthv1.Node, wanted map[string]uint32) bool {
	for kind, count := range wanted {
		for _, d := range n.GetHardware().GetDevices() {
			if d.GetKind() == kind && count > 0 {
				count--
			}
		}
		if count > 0 {
			return false
		}
	}
	return true
}

func errNoDevices(wanted map[string]uint32, pool string) error {
	var items []string
	remedy := "ask an operator to define the name under gres in the node_pool"
	for _, kind := range slices.Sorted(maps.Keys(wanted)) {
		items = append(items, fmt.Sprintf("%.40s:%d", kind, wanted[kind]))
		if name, _, _ := strings.Cut(kind, ":"); slices.Contains(scratchResources, name) {
			remedy = "reserve space in /tmp with --tmp"
		}
	}
	return problem.New(problem.Invalid, "--gres", "no node of partition %.80q has %s", pool, strings.Join(items, ",")).WithRemedy("%s", remedy)
}
