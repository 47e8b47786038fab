package fit

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/constraint"
	"github.com/berthd/berth/scheduler/topology"
)

// DeviceNeed is a request for devices of one kind.
type DeviceNeed struct {
	Kind     string
	Count    int
	Model    string // a glob pattern; empty matches any
	wildcard bool   // Model has wildcards
	Memory   uint64
	Share    uint32 // thousandths of each device
	link     string // empty if no link is required
	near     string // kind of another of the task's devices, or empty
	within   proximity
	Checks   []constraint.Check
	// VMGPUs is the number of GPUs that the task passes to its VM, in the form of the attribute
	// topology.FabricGPUs. It is empty unless this is a request for GPUs, and the VM has several.
	VMGPUs string
	// gpuType, if set, describes the constraint on the model.
	gpuType string
}

// proximity is how close a device must be to another.
type proximity uint8

const (
	samePCIRoot proximity = iota
	sameCell
	sameSocket
)

var proximities = map[string]proximity{"": samePCIRoot, "pcie": samePCIRoot, "cell": sameCell, "socket": sameSocket}

func compileDevice(ask *berthv1.DeviceAsk) (DeviceNeed, error) {
	d := DeviceNeed{
		Kind: ask.GetKind(), Count: max(int(ask.GetCount()), 1), Model: ask.GetModel(),
		Memory: ask.GetMemoryMib(), Share: ask.GetShareMilli(), link: ask.GetLink(), near: ask.GetNear(),
	}
	d.wildcard = strings.ContainsAny(d.Model, `*?[\`)
	if d.Share == 0 {
		d.Share = topology.WholeDevice
	}
	if _, err := path.Match(d.Model, ""); err != nil || d.Share > topology.WholeDevice || d.Count > topology.MaxDevices {
		return d, invalid("device "+d.Kind, "invalid model pattern %q, share %d or count %d", d.Model, d.Share, d.Count)
	}
	if d.link != "" && d.link != topology.NVLink && d.link != "pcie" {
		return d, invalid("device "+d.Kind, "unknown link %q", d.link)
	}
	if d.near == d.Kind && d.Kind != "" {
		return d, invalid("device "+d.Kind, "near must name a different kind of device: use link for devices of the same kind")
	}
	var ok bool
	if d.within, ok = proximities[ask.GetWithin()]; !ok {
		return d, invalid("device "+d.Kind, "unknown value %q for within", ask.GetWithin())
	}
	fixed := []*berthv1.Constraint{}
	if ask.GetProfile() != "" {
		fixed = append(fixed, &berthv1.Constraint{Attribute: "profile", Value: ask.GetProfile()})
	}
	if ask.GetNetwork() != "" {
		fixed = append(fixed, &berthv1.Constraint{Attribute: "network", Value: ask.GetNetwork()})
	}
	if ask.GetRdma() {
		fixed = append(fixed, &berthv1.Constraint{Attribute: "rdma", Value: "true"})
	}
	for _, c := range slices.Concat(fixed, ask.GetConstraints()) {
		check, err := constraint.Compile(c.GetAttribute(), c.GetOperator(), c.GetValue())
		if err != nil {
			return d, fmt.Errorf("device %q: constraint: %w", d.Kind, err)
		}
		d.Checks = append(d.Checks, check)
	}
	return d, nil
}

// String describes the request: "2 gpu (A100) linked by nvlink".
func (d *DeviceNeed) String() string {
	text := fmt.Sprintf("%d %s", d.Count, d.Kind)
	if d.Share < topology.WholeDevice {
		text = fmt.Sprintf("%d/1000 of %d %s", d.Share, d.Count, d.Kind)
	}
	var filters []string
	if d.Model != "" {
		filters = append(filters, d.Model)
	}
	if d.Memory > 0 {
		filters = append(filters, "at least "+bytesize.FormatExact(d.Memory))
	}
	for i := range d.Checks {
		if d.gpuType != "" && d.Checks[i].Attribute == "model" {
			filters = append(filters, d.gpuType)
		} else {
			filters = append(filters, d.Checks[i].Text)
		}
	}
	if len(filters) > 0 {
		text += " (" + strings.Join(filters, ", ") + ")"
	}
	if d.link != "" {
		text += " linked by " + d.link
	}
	if d.near != "" {
		text += " near " + d.near
	}
	return text
}

// NameGPUType makes a new request's description show the GPU type that a Slurm job named, instead of the
// constraint that was generated from it. An empty name changes nothing.
func (req *Request) NameGPUType(name string) {
	for i := range req.Total.Devices {
		req.Total.Devices[i].gpuType = name
	}
}

// Matches reports whether a device satisfies the request's filters, whether or not it is free.
func (d *DeviceNeed) Matches(dev *topology.Device) bool {
	if dev.Kind != d.Kind || dev.MemoryMiB < d.Memory || d.SplitsFabric(dev) {
		return false
	}
	if d.Model != "" && d.Model != dev.Model {
		if !d.wildcard {
			return false
		}
		if ok, err := path.Match(d.Model, dev.Model); err != nil || !ok {
			return false
		}
	}
	for i := range d.Checks {
		if v, has := deviceAttribute(dev, d.Checks[i].Attribute); !d.Checks[i].Match(v, has) {
			return false
		}
	}
	return true
}

// SplitsFabric reports whether a device is on NVSwitches whose GPUs the VM would get only in part.
func (d *DeviceNeed) SplitsFabric(dev *topology.Device) bool {
	if d.VMGPUs == "" {
		return false
	}
	all := dev.Attributes[topology.FabricGPUs]
	return all != "" && all != d.VMGPUs
}

// countVMGPUs sets VMGPUs in the requests of a VM.
func countVMGPUs(n *Need) {
	const kind = "gpu"
	count := devicesOf(n, kind)
	for i := range n.Devices {
		if d := &n.Devices[i]; d.Kind == kind && count > 1 {
			d.VMGPUs = strconv.Itoa(count)
		}
	}
}

func deviceAttribute(dev *topology.Device, name string) (string, bool) {
	switch name {
	case "model":
		return dev.Model, true
	case "vendor":
		return dev.Vendor, true
	}
	v, ok := dev.Attributes[name]
	return v, ok
}

// Available reports whether a device with the given free share, in thousandths, can serve the request.
func (d *DeviceNeed) Available(dev *topology.Device, free uint32) bool {
	if d.Share < topology.WholeDevice {
		return dev.Shareable && free >= d.Share
	}
	return free == topology.WholeDevice
}

// DeviceRequest is a task's DeviceNeed, with its near constraints to the task's other device
// requests.
type DeviceRequest struct {
	task int
	Need *DeviceNeed
	// targets are the indexes of the task's requests that this request must be near.
	targets []int
	// dependents are the indexes of the requests whose near constraint can be checked once this
	// request is granted.
	dependents []int
}

// maxDeviceRequests limits the device requests of a group.
const maxDeviceRequests = 64

// compileDeviceRequests sorts the tasks' device requests into the order in which they are granted.
// Requests with a near constraint come last.
func (req *Request) compileDeviceRequests() error {
	for _, near := range []bool{false, true} {
		for i := range req.Tasks {
			for k := range req.Tasks[i].Devices {
				if d := &req.Tasks[i].Devices[k]; (d.near != "") == near {
					req.DeviceRequests = append(req.DeviceRequests, DeviceRequest{task: i, Need: d})
				}
			}
		}
	}
	if len(req.DeviceRequests) > maxDeviceRequests {
		return invalid("devices", "%d device requests exceed the limit of %d", len(req.DeviceRequests), maxDeviceRequests)
	}
	for i := range req.DeviceRequests {
		w := &req.DeviceRequests[i]
		if w.Need.near == "" {
			continue
		}
		last := i
		for k := range req.DeviceRequests {
			if o := &req.DeviceRequests[k]; o.task == w.task && o.Need.Kind == w.Need.near {
				w.targets, last = append(w.targets, k), max(last, k)
			}
		}
		if len(w.targets) == 0 {
			return invalid("device "+w.Need.Kind, "near names device %q, which the task does not request", w.Need.near)
		}
		req.DeviceRequests[last].dependents = append(req.DeviceRequests[last].dependents, i)
		req.strictTwins = true
	}
	return nil
}
