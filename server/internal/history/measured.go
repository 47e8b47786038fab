package history

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// objectKey distinguishes a job or a volume from others that had its name.
type objectKey struct {
	holder
	created uint64
}

// measurement is an object's measured use in hours, and the rows that the object was charged to.
type measurement struct {
	volume                     bool
	cpu, memoryGiB, storageGiB float64
	// gpuAllocs is the time in which the utilisation of an allocation's GPUs was known, and busy the same weighted by it.
	gpuAllocs, busy float64
	shares          []share
}

// share is what one row was charged for an object. row is nil if the report omits it.
type share struct {
	row                                   *berthv1.UsageRow
	cpu, memory, gpus, gpuAllocs, storage float64
}

type measurements map[objectKey]*measurement

func measurementsOf(used []telemetry.Used) measurements {
	const hour = 3600
	all := measurements{}
	for _, u := range used {
		key := objectKey{holder{u.Namespace, recorder.KindJob, u.Job}, u.JobCreated}
		if u.Volume {
			key.kind = recorder.KindVolume
		}
		if all[key] == nil {
			all[key] = &measurement{volume: u.Volume}
		}
		m := all[key]
		m.cpu += u.CPUMilliSeconds / 1000 / hour
		m.memoryGiB += u.MemoryMiBSeconds / 1024 / hour
		m.storageGiB += u.StorageMiBSeconds / 1024 / hour
		m.gpuAllocs += u.GPUSeconds / hour
		m.busy += u.GPUPercentSeconds / 100 / hour
	}
	return all
}

// attribute notes that a row was charged for a holding.
func (all measurements) attribute(h *berthv1.Holdings_Holding, row *berthv1.UsageRow, hours float64) {
	m := all[objectKey{holder{h.GetNamespace(), h.GetKind(), h.GetName()}, h.GetCreated()}]
	if m == nil {
		return
	}
	i := slices.IndexFunc(m.shares, func(s share) bool { return s.row == row })
	if i < 0 {
		i, m.shares = len(m.shares), append(m.shares, share{row: row})
	}
	m.shares[i].add(share{
		cpu: hours * float64(h.GetCpuMilli()), memory: hours * float64(h.GetMemoryMib()),
		gpus: hours * float64(h.GetGpuMilli()) / 1000, gpuAllocs: hours * float64(h.GetGpuAllocs()),
		storage: hours * float64(h.GetStorageMib()),
	})
}

func (s *share) add(o share) {
	s.cpu, s.memory, s.gpus, s.gpuAllocs = s.cpu+o.cpu, s.memory+o.memory, s.gpus+o.gpus, s.gpuAllocs+o.gpuAllocs
	s.storage += o.storage
}

// apportion divides each object's measured use among its rows, by what they were charged. GPU hours without a
// measurement count neither as used nor as idle.
func (all measurements) apportion() {
	for _, m := range all {
		var total share
		for _, s := range m.shares {
			total.add(s)
		}
		for _, s := range m.shares {
			if s.row == nil {
				continue
			}
			if total.cpu > 0 {
				addMeasured(&s.row.UsedCpuHours, new(m.cpu*s.cpu/total.cpu))
			}
			if total.memory > 0 {
				addMeasured(&s.row.UsedMemoryGibHours, new(m.memoryGiB*s.memory/total.memory))
			}
			if m.volume && total.storage > 0 {
				addMeasured(&s.row.UsedStorageGibHours, new(m.storageGiB*s.storage/total.storage))
			}
			if m.gpuAllocs > 0 && s.gpus > 0 {
				measured, utilisation := s.gpus*min(1, m.gpuAllocs/total.gpuAllocs), min(1, m.busy/m.gpuAllocs)
				addMeasured(&s.row.UsedGpuHours, new(measured*utilisation))
				addMeasured(&s.row.IdleGpuHours, new(measured*(1-utilisation)))
			}
		}
	}
}

// addMeasured adds an optional value to an optional sum.
func addMeasured(sum **float64, value *float64) {
	switch {
	case value == nil:
	case *sum == nil:
		*sum = new(*value)
	default:
		**sum += *value
	}
}
