package vm

import (
	"io"
	"strconv"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/scheduler/sim/trace"
)

// Limits of a record.
const (
	maxCPU    = 1024 // per cell or VM
	maxGB     = 1 << 16
	maxGroups = 1 << 24
)

// ReadHosts reads two-cell hosts from CSV in the format of mdl1104's VM placement dataset. The
// columns CPU1, RAM1, CPU2 and RAM2 hold the free vCPUs and GB of each cell. A cell without CPUs
// is unusable.
func ReadHosts(r io.Reader) ([]Host, error) {
	t, err := trace.NewTable(r, "CPU1", "RAM1", "CPU2", "RAM2")
	if err != nil {
		return nil, err
	}
	var hosts []Host
	for t.Next() {
		hosts = append(hosts, Host{Name: hostName(len(hosts)), Cells: []Room{
			{t.Number("CPU1", maxCPU), 1024 * t.Number("RAM1", maxGB)},
			{t.Number("CPU2", maxCPU), 1024 * t.Number("RAM2", maxGB)},
		}})
	}
	if t.Err() == nil && len(hosts) == 0 {
		return nil, problem.New(problem.Invalid, "line 2", "the file has no hosts")
	}
	return hosts, t.Err()
}

// ReadRacks reads the hosts' racks, in the order of the hosts, from CSV with the columns host_id
// and rack_id. It ignores extra rows.
func ReadRacks(r io.Reader, hosts []Host) error {
	t, err := trace.NewTable(r, "host_id", "rack_id")
	if err != nil {
		return err
	}
	i := 0
	for ; i < len(hosts) && t.Next(); i++ {
		if hosts[i].Rack = t.Text("rack_id"); hosts[i].Rack == "" {
			t.Fail("rack_id", "the rack is missing")
		}
		hosts[i].Name = t.Text("host_id")
	}
	if t.Err() == nil && i < len(hosts) {
		return problem.New(problem.Invalid, "racks", "the file lists racks for only %d of %d hosts", i, len(hosts))
	}
	return t.Err()
}

// ReadMachines reads VMs in arrival order from CSV with the columns flavor_vcpus, flavor_ram (GB),
// numa (1 or 2 cells), strategy, group and domain. The VMs never exit.
func ReadMachines(r io.Reader) ([]Machine, error) {
	t, err := trace.NewTable(r, "flavor_vcpus", "flavor_ram", "numa", "strategy", "group", "domain")
	if err != nil {
		return nil, err
	}
	var vms []Machine
	for t.Next() {
		m := Machine{Room: Room{t.Number("flavor_vcpus", maxCPU), 1024 * t.Number("flavor_ram", maxGB)}, Cells: int(t.Number("numa", 2))}
		if m.CPU == 0 || m.Memory == 0 || m.Cells == 0 || m.CPU%int64(max(m.Cells, 1)) != 0 {
			t.Fail("numa", "%d CPUs and %d MiB cannot be divided over %d cells", m.CPU, m.Memory, m.Cells)
		}
		ok := false
		if m.Strategy, ok = strategies[t.Text("strategy")]; !ok {
			t.Fail("strategy", "%q is not affinity, anti-affinity, fault_domain or empty", t.Text("strategy"))
		}
		if m.Strategy != Alone {
			m.Group = int(t.Number("group", maxGroups))
		}
		if m.Strategy == FaultDomain {
			m.Domain = int(t.Number("domain", 1<<10))
		}
		vms = append(vms, m)
	}
	if t.Err() == nil && len(vms) == 0 {
		return nil, problem.New(problem.Invalid, "line 2", "the file has no VMs")
	}
	return vms, t.Err()
}

func hostName(i int) string { return "host-" + strconv.Itoa(i) }

// UniformHosts returns n identical hosts whose capacity is divided evenly over the cells.
func UniformHosts(n, cells int, capacity Room) ([]Host, error) {
	if n < 1 || n > 1<<20 || cells < 1 || cells > 64 || capacity.CPU < int64(cells) || capacity.CPU > maxCPU*int64(cells) || capacity.Memory < int64(cells) {
		return nil, problem.New(problem.Invalid, "-hosts", "cannot create %d hosts with %d cells, %d CPUs and %d MiB each", n, cells, capacity.CPU, capacity.Memory)
	}
	hosts := make([]Host, n)
	for i := range hosts {
		hosts[i].Name = hostName(i)
		for range cells {
			hosts[i].Cells = append(hosts[i].Cells, Room{capacity.CPU / int64(cells), capacity.Memory / int64(cells)})
		}
	}
	return hosts, nil
}
