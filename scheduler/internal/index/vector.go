package index

import (
	"math"

	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/topology"
)

// Shape summarises a request for the index. Requests with the same Key fit the same nodes. Floor
// is their minimum resource requirement.
type Shape struct {
	Key    string
	Floor  Vector
	inCell bool
}

// ShapeOf returns the shape of a request.
func ShapeOf(req *fit.Request) Shape {
	n := &req.Total
	v := Vector{CPU: saturate(n.LeastMilli()), Memory: saturate(n.Memory), Cores: uint32(n.Cores),
		Threads: uint32(n.Cores + n.Threads), Disk: saturate(req.DiskMiB)}
	var pages uint64
	for _, h := range n.Hugepages {
		pages += h.Count * h.SizeKiB / 1024
	}
	v[Hugepages] = saturate(pages)
	for i := range n.Devices {
		switch d := &n.Devices[i]; {
		case d.Share < topology.WholeDevice:
			v[Share] = max(v[Share], d.Share)
		case fit.IsGPU(d.Kind):
			v[GPUs] += uint32(d.Count)
		default:
			v[Devices] += uint32(d.Count)
		}
	}
	if req.WholeNode {
		v[Vacant] = 1
	}
	return Shape{Key: req.Key + req.VolumeKey, Floor: v, inCell: req.SingleCell()}
}

// FreeOn stores a node's free capacity in v. It stores zeros if the node accepts no further
// grants.
func FreeOn(u *topology.Usage, v *Vector) {
	*v = Vector{}
	if u.Stray() || u.Whole() {
		return
	}
	m := u.Machine()
	s := u.Sum()
	for kind, name := range m.Kinds {
		free := uint32(0)
		for i := -1; i < len(m.Cells); i++ {
			free += uint32(u.FreeDevices(kind, i))
		}
		if fit.IsGPU(name) {
			v[GPUs] += free
		} else {
			v[Devices] += free
		}
		v[Share] = max(v[Share], u.LargestShare(kind))
	}
	v[CPU], v[Memory], v[Cores], v[Threads] = saturate(s.Milli), saturate(s.Memory), uint32(s.Cores), uint32(s.Threads)
	v[Hugepages], v[Disk] = saturate(u.SumHugeMiB()), saturate(u.FreeDisk())
	if !u.Used() {
		v[Vacant] = 1
	}
}

// Vector is the free capacity of a node or cell, or the minimum resource requirement of a shape,
// by dimension. Free capacity that covers the requirement is necessary for a fit, but not
// sufficient. Values saturate at 32 bits.
type Vector [Dims]uint32

// The dimensions of a Vector.
const (
	CPU       = iota // millicores
	Memory           // MiB
	Cores            // whole cores
	Threads          // threads
	Hugepages        // MiB of hugepages of all sizes
	Disk             // MiB
	GPUs             // whole GPUs and GPU slices
	Devices          // whole devices of other kinds
	Share            // the largest free share of one device
	Vacant           // 1 if the node is empty
	Dims

	cellDims = Disk // the dimensions before Disk also apply to single cells
)

func saturate(n uint64) uint32 { return uint32(min(n, math.MaxUint32)) }

// Covers reports whether v is at least n in every dimension.
func (v *Vector) Covers(n *Vector) bool {
	for d := range v {
		if v[d] < n[d] {
			return false
		}
	}
	return true
}
