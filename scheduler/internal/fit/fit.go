// Package fit chooses the exact cores, memory, hugepages, devices and ports of one instance on one
// node, and verifies grants that were chosen elsewhere.
//
// Compile turns a group into a Request. Fitter.Fit searches sets of NUMA cells (cells.go), chooses
// devices for each set (device_search.go), and then builds the grant (grant.go).
package fit

import (
	"slices"

	"github.com/berthd/berth/scheduler/topology"
)

// Fitter finds the exact grant of a request on one node. The zero value is ready for use. It
// reuses its buffers, so a Choice is valid only until the next call.
type Fitter struct {
	choice      Choice
	search      cellSearch
	picker      deviceSearch
	writer      grantWriter
	all         []int           // the indexes of all cells
	skip        topology.CPUSet // exclusive threads already chosen
	taken       []int           // see coreCost
	fewestCells map[fewestKey]int
}

// Choice is an exact grant, by task.
type Choice struct {
	Tasks []TaskChoice
	Ports []uint16 // the first port of each of the request's ports
	Grant topology.Grant
	// Cell is the index of the chosen cell if the request is only for shared CPU and memory and
	// fits in one cell. Tasks is not set in that case. Otherwise Cell is -1.
	Cell int
}

// TaskChoice is the part of a Choice for one task.
type TaskChoice struct {
	Cells   []topology.CellGrant
	Devices []GrantedDevice
}

// GrantedDevice is a device, or a share of one in thousandths.
type GrantedDevice struct {
	Kind, Id        string
	Share, GPUMilli uint32
}

// Fit chooses a grant. If it reports true, it has added the grant to u.
func (x *Fitter) Fit(u *topology.Usage, req *Request) (*Choice, bool) {
	if free := u.Sum(); free.Milli < req.LeastMilli || free.Memory < req.Total.Memory || free.Cores < req.Total.Cores {
		return nil, false // the common case on a node that was just filled
	}
	if u.Stray() || u.Whole() || req.WholeNode && u.Used() || u.FreeDisk() < req.DiskMiB || !x.choosePorts(u, req) {
		return nil, false
	}
	x.choice.Cell = -1
	if req.BestEffort.Any() || req.Stopped {
		return x.grantBestEffort(u, req)
	}
	spans := false // no single cell suffices
	if len(req.DeviceRequests) == 0 && req.cells == 0 {
		if cell := bestCell(u, &req.Total); cell >= 0 {
			return x.grantInCell(u, req, cell)
		}
		if spans = req.alignsAll(); spans && req.Policy == SingleCell {
			return nil, false
		}
	}
	if !x.begin(u, req) || !x.findCells(spans) {
		return nil, false
	}
	return x.take(false)
}

// begin prepares the search. It reports false if the node has no cell or too few devices.
func (x *Fitter) begin(u *topology.Usage, req *Request) bool {
	n := len(u.Machine().Cells)
	if n == 0 || len(req.DeviceRequests) > 0 && !x.picker.prepare(u, req) {
		return false
	}
	x.search.begin(x, u, req)
	x.all = x.all[:0]
	for i := range n {
		x.all = append(x.all, i)
	}
	return true
}

// findCells chooses the cells that the policy permits. spans is set if no single cell suffices.
func (x *Fitter) findCells(spans bool) bool {
	req, n := x.search.req, len(x.all)
	if req.cells > 0 {
		return req.cells <= n && x.search.find(req.cells)
	}
	if !spans && x.search.find(1) {
		return true
	}
	if req.Policy == SingleCell || n == 1 {
		return false
	}
	from, to := 2, n
	switch req.Policy {
	case Anywhere:
		from = n
	case Restricted:
		to = x.cachedFewestCells(x.search.u.Machine(), req)
	}
	for k := from; k <= to; k++ {
		if x.search.find(k) {
			return true
		}
	}
	return false
}

// alignsAll reports whether the policy covers the request's CPU, memory and hugepages.
func (req *Request) alignsAll() bool {
	needs := alignCPU | alignMemory
	if len(req.Total.Hugepages) > 0 {
		needs |= alignHugepages
	}
	return req.Align&needs == needs
}

// grantInCell grants a request without devices in one cell that can hold it.
func (x *Fitter) grantInCell(u *topology.Usage, req *Request, cell int) (*Choice, bool) {
	c, grant := &x.choice, &x.choice.Grant
	grant.Reset()
	grant.DiskMiB = req.DiskMiB
	req.grantPorts(c)
	grant.Volumes = append(grant.Volumes, req.claims...)
	grant.WholeNode = req.WholeNode
	id := u.Machine().Cells[cell].ID
	if req.Total.simple() {
		part := grant.NextCell(id)
		part.CPUMilli, part.MemoryMiB = uint32(req.Total.Milli), req.Total.Memory
		c.Cell = cell
		return c, u.Add(grant) == nil
	}
	x.skip.Clear()
	for i := range req.Tasks {
		t := &req.Tasks[i]
		part := grant.NextCell(id)
		part.CPUMilli, part.MemoryMiB = uint32(t.Milli), t.Memory
		part.Hugepages = append(part.Hugepages, t.Hugepages...)
		pickCores(u, cell, t.Cores, !u.Machine().Cells[cell].Mixed, &part.CPUs, &x.skip)
	}
	c.Tasks = slices.Grow(c.Tasks[:0], len(req.Tasks))[:len(req.Tasks)]
	for i := range req.Tasks {
		if n := req.Tasks[i].Threads; n > 0 {
			u.PickThreads(cell, n, &grant.Cells[i].CPUs, &x.skip)
		}
		c.Tasks[i] = TaskChoice{Cells: grant.Cells[i : i+1 : i+1], Devices: c.Tasks[i].Devices[:0]}
	}
	return c, u.Add(grant) == nil
}

// take builds the grant from the chosen cells and devices, and adds it to the usage. If cores
// differ in size, the cores with the lowest IDs may use too many threads. take then retries with
// the smallest cores.
func (x *Fitter) take(smallestFirst bool) (*Choice, bool) {
	u, req, c := x.search.u, x.search.req, &x.choice
	grant, cells := &c.Grant, len(x.all)
	grant.Reset()
	grant.DiskMiB, grant.WholeNode = req.DiskMiB, req.WholeNode
	req.grantPorts(c)
	grant.Volumes = append(grant.Volumes, req.claims...)
	for range req.Tasks {
		for _, cell := range u.Machine().Cells {
			grant.NextCell(cell.ID)
		}
	}
	x.writer.reset(&x.search, smallestFirst, grant.Cells)
	x.takeDevices()
	if !x.writer.write() {
		if u.Machine().Mixed && !smallestFirst {
			return x.take(true)
		}
		return nil, false
	}
	c.compact(cells)
	return c, u.Add(grant) == nil
}

// compact removes each task's empty cell grants.
func (c *Choice) compact(cells int) {
	parts, kept := c.Grant.Cells, 0
	for i := range c.Tasks {
		first := kept
		for k := i * cells; k < (i+1)*cells; k++ {
			if p := &parts[k]; p.CPUMilli > 0 || p.MemoryMiB > 0 || len(p.Hugepages) > 0 || !p.CPUs.Empty() {
				parts[kept], parts[k] = parts[k], parts[kept]
				kept++
			}
		}
		c.Tasks[i].Cells = parts[first:kept:kept]
	}
	c.Grant.Cells = parts[:kept]
}

// takeDevices adds the chosen devices to the grant.
func (x *Fitter) takeDevices() {
	m, c := x.search.u.Machine(), &x.choice
	c.Tasks = slices.Grow(c.Tasks[:0], len(x.search.req.Tasks))[:len(x.search.req.Tasks)]
	for i := range c.Tasks {
		c.Tasks[i].Devices = c.Tasks[i].Devices[:0]
	}
	picks := x.search.picks
	for i := range x.search.req.DeviceRequests {
		w := &x.search.req.DeviceRequests[i]
		for _, d := range picks[:w.Need.Count] {
			dev, t := &m.Devices[d], &c.Tasks[w.task]
			t.Devices = append(t.Devices, GrantedDevice{dev.Kind, dev.ID, w.Need.Share, dev.GPUMilli})
			c.Grant.Devices = append(c.Grant.Devices, m.Device(int(d), w.Need.Share))
			if slices.Contains(x.search.set, dev.Cell) {
				x.writer.preferCell(w.task, dev.Cell)
			}
		}
		picks = picks[w.Need.Count:]
	}
}

// Fits reports whether the request fits, and leaves the usage unchanged.
func (x *Fitter) Fits(u *topology.Usage, req *Request) bool {
	c, ok := x.Fit(u, req)
	if ok {
		u.Remove(&c.Grant)
	}
	return ok
}

// Count returns how many instances fit, counting at most max(limit, 1). It leaves the usage
// unchanged.
func (x *Fitter) Count(u *topology.Usage, req *Request, limit int) (n int) {
	var grants []topology.Grant
	for n < max(limit, 1) {
		choice, ok := x.Fit(u, req)
		if !ok {
			break
		}
		grants = append(grants, choice.Grant.Clone())
		n++
	}
	for i := range grants {
		u.Remove(&grants[i])
	}
	return n
}
