package fit

import (
	"fmt"
	"math"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/convert"
	"github.com/berthd/berth/scheduler/topology"
)

// Request is what one instance of a group needs on its node. It is immutable.
type Request struct {
	Tasks          []taskNeed
	Total          Need
	LeastMilli     uint64          // Total.LeastMilli()
	DeviceRequests []DeviceRequest // in the order in which they are granted
	// strictTwins is set if devices under different PCI roots are not interchangeable.
	strictTwins  bool
	Policy       policy
	Align        Alignment
	cells        int  // number of cells for an even split, or 0
	perCell      Need // the requirement per cell in an even split
	WholeNode    bool
	Ports        []PortNeed
	staticPorts  []topology.PortRange
	claims       []topology.VolumeClaim
	DynamicPorts int // the number of dynamic ports in all ranges
	DiskMiB      uint64
	Volumes      []*berthv1.VolumeGrant
	// BestEffort is set for best-effort work. Total and Tasks then have no amounts.
	BestEffort topology.BestEffort
	// OvercommittedMiB is the memory that VMs may use in addition to Total.Memory.
	OvercommittedMiB uint64
	// Stopped is set for a stopped VM. Total and Tasks then have no amounts.
	Stopped bool
	// Key is equal for requests with identical resource requirements, and VolumeKey for those with identical claims.
	Key, VolumeKey string
}

// Compile returns the request of a group in a namespace. The shared CPU of VMs is divided by
// vmCPURatio if that is above 1. An error names the invalid field.
func Compile(namespace string, group *berthv1.Group, vmCPURatio float64) (*Request, error) {
	req := &Request{DiskMiB: group.GetDiskMib()}
	for _, volume := range group.GetVolumes() {
		req.Volumes = append(req.Volumes, volume.Grant(namespace))
	}
	req.claims, req.VolumeKey = convert.AppendVolumeClaims(nil, req.Volumes...), volumeKey(req.Volumes)
	if err := req.compileNeeds(group, vmCPURatio); err != nil {
		return nil, err
	}
	relevant := &berthv1.Group{DiskMib: group.GetDiskMib(), Topology: group.GetTopology(), WholeNode: group.GetWholeNode(),
		Network: group.GetNetwork()}
	for _, t := range group.GetTasks() {
		relevant.Tasks = append(relevant.Tasks, &berthv1.Task{Resources: t.GetResources()})
	}
	key, err := proto.MarshalOptions{Deterministic: true}.Marshal(relevant)
	// A VM's memory overhead and CPU ratio depend on its driver, not only on its resources.
	req.Key = string(key) + strconv.FormatUint(req.Total.Memory, 10) + " " + strconv.FormatUint(req.Total.Milli, 10)
	if req.BestEffort.Any() {
		req.Key += fmt.Sprint(req.BestEffort)
	}
	if len(req.Ports) > 0 && req.Ports[0].mapped { // also depends on the drivers
		req.Key += "m"
	}
	return req, err
}

// SingleCell reports whether everything that the request needs must come from one cell.
func (req *Request) SingleCell() bool {
	return req.Policy == SingleCell && req.alignsAll() && len(req.Total.Devices) == 0 && req.cells == 0 && !req.WholeNode
}

// defaultMilli is the default CPU request of a task, in millicores.
const defaultMilli = 100

// compileNeeds compiles the group's ports, tasks and topology.
func (req *Request) compileNeeds(group *berthv1.Group, vmCPURatio float64) error {
	req.WholeNode = group.GetWholeNode()
	req.compilePorts(group)
	for _, t := range group.GetTasks() {
		task, err := compileTask(t)
		if err != nil {
			return fmt.Errorf("task %q: %w", t.GetName(), err)
		}
		if vmCPURatio > 1 && t.HasVirtualCPUs() && !group.GetBestEffort() {
			task.Milli = uint64(math.Ceil(float64(task.Milli) / vmCPURatio))
		}
		req.Tasks = append(req.Tasks, task)
		req.Total.add(&task.Need)
	}
	if group.GetBestEffort() {
		if err := req.compileBestEffort(); err != nil {
			return err
		}
	}
	req.LeastMilli = req.Total.LeastMilli()
	if err := req.compileDeviceRequests(); err != nil {
		return err
	}
	var err error
	if req.Policy, req.Align, err = compileTopology(group.GetTopology()); err != nil {
		return err
	}
	return req.compileSplit(int(group.GetTopology().GetCells()))
}

func compileTask(t *berthv1.Task) (taskNeed, error) {
	r := t.GetResources()
	task := taskNeed{name: t.GetName(), Need: Need{Milli: uint64(r.GetCpuMilli()), Memory: t.ReservedMemoryMiB()}}
	if task.Milli == 0 && r.GetCores() == 0 {
		task.Milli = defaultMilli
	}
	if task.Milli > convert.MaxMilli || task.Memory > convert.MaxMemory || r.GetCores() > topology.MaxCPU {
		return task, invalid("resources", "%d millicores, %d cores or %d MiB exceeds the limit", task.Milli, r.GetCores(), task.Memory)
	}
	switch r.GetCoreUnit() {
	case "", "core":
		task.Cores = int(r.GetCores())
	case "thread":
		task.Threads = int(r.GetCores())
	default:
		return task, invalid("core_unit", "must be \"core\" or \"thread\", got %q", r.GetCoreUnit())
	}
	for _, h := range r.GetHugepages() {
		if h.GetCount() > convert.MaxPages {
			return task, invalid("hugepages", "%d pages exceed the limit", h.GetCount())
		}
		task.addPages(topology.Hugepages{SizeKiB: h.GetSizeKib(), Count: h.GetCount()})
	}
	for _, ask := range r.GetDevices() {
		d, err := compileDevice(ask)
		if err != nil {
			return task, err
		}
		task.Devices = append(task.Devices, d)
	}
	if t.UsesVFIO() {
		countVMGPUs(&task.Need)
	}
	return task, nil
}

// compileSplit computes the aligned resources that each cell must supply if topology.cells is
// above 1.
func (req *Request) compileSplit(cells int) error {
	if cells <= 1 {
		if cells == 1 {
			req.Policy = SingleCell
		}
		return nil
	}
	if cells > topology.MaxCells {
		return invalid("topology.cells", "%d cells exceed the limit of %d", cells, topology.MaxCells)
	}
	if req.Policy == SingleCell {
		return invalid("topology.cells", "policy \"single\" uses one cell, not %d", cells)
	}
	req.cells = cells
	n := uint64(cells)
	uneven := func(unit string, count uint64) error {
		return invalid("topology.cells", "%d %s cannot be divided evenly over %d cells", count, unit, cells)
	}
	if req.Align&alignCPU != 0 {
		if (req.Total.Cores+req.Total.Threads)%cells != 0 || req.Total.Cores%cells != 0 {
			return uneven("cores", uint64(req.Total.Cores+req.Total.Threads))
		}
		req.perCell.Milli = (req.Total.Milli + n - 1) / n
		req.perCell.Cores, req.perCell.Threads = req.Total.Cores/cells, req.Total.Threads/cells
	}
	if req.Align&alignMemory != 0 {
		req.perCell.Memory = (req.Total.Memory + n - 1) / n
	}
	for _, h := range req.Total.Hugepages {
		if req.Align&alignHugepages == 0 {
			break
		}
		if h.Count%n != 0 {
			return uneven(fmt.Sprintf("hugepages of %d KiB", h.SizeKiB), h.Count)
		}
		req.perCell.Hugepages = append(req.perCell.Hugepages, topology.Hugepages{SizeKiB: h.SizeKiB, Count: h.Count / n})
	}
	for i := range req.DeviceRequests {
		w := &req.DeviceRequests[i]
		if count := devicesOf(&req.Total, w.Need.Kind); req.Align&AlignmentOf(w.Need.Kind) != 0 && count%cells != 0 {
			return uneven(fmt.Sprintf("devices %q", w.Need.Kind), uint64(count))
		}
	}
	return nil
}

func invalid(field, format string, args ...any) error {
	return problem.New(problem.Invalid, field, format, args...)
}

// WithVolumes returns a copy of the request with other claims.
func (req *Request) WithVolumes(grants []*berthv1.VolumeGrant) *Request {
	c := *req
	c.Volumes, c.claims, c.VolumeKey = grants, convert.AppendVolumeClaims(nil, grants...), volumeKey(grants)
	return &c
}

func volumeKey(grants []*berthv1.VolumeGrant) (key string) {
	for _, g := range grants {
		key += " " + g.GetNamespace() + "/" + g.GetName() + " " + g.GetPool() + " " + g.GetAccess()
	}
	return key
}
