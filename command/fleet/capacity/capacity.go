// Package capacity implements berth capacity. Package command adds it to the tree.
package capacity

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/workload/specfile"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const exitFails, exitUnknown = 2, 3

// vmFlags are the flags that describe a VM.
var vmFlags = []string{"size", "cpus", "memory", "gpus", "disk", "pool", "node-pool"}

type options struct {
	rack, job          string
	memory, disk, pool string
	vm                 *berthv1.VM
	spec               specfile.SpecFlags
	changed            func(flag string) bool
}

// Command returns `berth capacity`.
func Command(a *cli.App) *cobra.Command {
	o := &options{vm: &berthv1.VM{}}
	cmd := a.Remote("capacity [HOST]", "Show what survives the loss of a host or rack, and how much more fits",
		"Simulates the failure of each host and rack, and lists what would not come back: work that fits nowhere else, data that exists only there, "+
			"the servers' quorum, Ceph, shared pools, gateways and load balancers. With HOST or -rack, explains one failure in full. "+
			"It covers all that you may read, unless you pass -namespace.\n\n"+
			"It then counts how many more VMs fit, with and without the capacity to restart the work of any one host. The flags set their size.\n\n"+
			"Exit codes: 0 if everything survives, 2 if something does not, 3 if something cannot be checked, and 1 on error.",
		func(ctx context.Context, c *client.Client, args []string) error {
			return o.run(ctx, a, c, cmp.Or(args...))
		})
	cmd.Example = "  berth capacity\n  berth capacity h3\n  berth capacity -cpus 8 -memory 32GiB -disk 100GiB\n  berth capacity -job web.hcl"
	f := cmd.Flags()
	f.StringVar(&o.rack, "rack", "", "explain the failure of this `rack`")
	f.StringVar(&o.vm.Size, "size", "", "`name` from berth vm size list (default: medium)")
	f.Uint32Var(&o.vm.Cpus, "cpus", 0, "`number` of vCPUs (default: the size's)")
	f.StringVar(&o.memory, "memory", "", "`size` of the memory, such as 4GiB (default: the size's)")
	f.Uint32Var(&o.vm.Gpus, "gpus", 0, "`number` of GPUs (default: the size's)")
	f.StringVar(&o.disk, "disk", "", "total `size` of a VM's disks (default: do not count storage)")
	f.StringVar(&o.pool, "pool", "", "storage `pool` of the disks (default: the default pool)")
	f.StringVar(&o.vm.NodePool, "node-pool", "", "node `pool` of the VMs (default: default)")
	f.StringVar(&o.job, "job", "", "count copies of the job in this `file` instead of VMs")
	o.spec.Register(cmd)
	o.changed, cmd.ValidArgsFunction = f.Changed, a.CompleteNodes
	return a.WithOutput(cmd)
}

func (o *options) run(ctx context.Context, a *cli.App, c *client.Client, host string) error {
	detailed, sized := host+o.rack != "", o.job != "" || slices.ContainsFunc(vmFlags, o.changed)
	question, err := o.question(a, c)
	if err != nil {
		return err
	}
	report, err := c.Capacity.GetCapacity(ctx, &berthv1.GetCapacityRequest{Host: host, Rack: o.rack, Namespace: a.Flags.Namespace})
	if err != nil {
		return err
	}
	var room *berthv1.Headroom
	if sized || !detailed {
		if room, err = c.Capacity.GetHeadroom(ctx, question); err != nil && sized {
			return err
		} else if err != nil { // the default size may not suit the project, which must not hide the report
			a.Note("Cannot count the VMs that fit: %s.", ui.OneLine(problem.From(err).Reason))
		}
	}
	switch {
	case a.Structured():
		err = printJSON(a, report, room)
	case detailed:
		printDetails(a, report)
	default:
		printReport(a, report)
	}
	if a.Structured() && err != nil {
		return err
	} else if !a.Structured() && room != nil {
		printHeadroom(a, room, o.job != "")
	}
	return exitStatus(report)
}

// question returns the request for the headroom.
func (o *options) question(a *cli.App, c *client.Client) (q *berthv1.GetHeadroomRequest, err error) {
	if o.job != "" {
		if i := slices.IndexFunc(vmFlags, o.changed); i >= 0 {
			return nil, problem.New(problem.Invalid, "-job", "-job and -%s are mutually exclusive", vmFlags[i])
		}
		job, err := specfile.LoadJob(a, o.job, &o.spec)
		return &berthv1.GetHeadroomRequest{Job: job, Namespace: job.GetNamespace()}, err
	}
	if o.changed("var") || o.changed("var-file") {
		return nil, problem.New(problem.Invalid, "-var", "variables have no effect without a job").WithRemedy("add -job FILE")
	}
	if o.changed("cpus") && o.vm.GetCpus() == 0 {
		return nil, problem.New(problem.Invalid, "-cpus", "a VM needs at least one vCPU")
	}
	root := &berthv1.VMDisk{Name: vmkind.RootDisk, Pool: o.pool}
	if root.SizeMib, err = storage.ParseMiB("-disk", o.disk); err != nil {
		return nil, err
	}
	o.vm.Disks = []*berthv1.VMDisk{root}
	o.vm.MemoryMib, err = storage.ParseMiB("-memory", o.memory)
	q = &berthv1.GetHeadroomRequest{Vm: o.vm, Namespace: c.Namespace()}
	if q.GetNamespace() == "*" {
		q.Namespace = ""
	}
	return q, err
}

// printJSON prints the report with the field "headroom" added.
func printJSON(a *cli.App, report *berthv1.CapacityReport, room *berthv1.Headroom) error {
	var fields map[string]json.RawMessage
	raw, err := ui.JSON(report)
	if err == nil {
		err = json.Unmarshal(raw, &fields)
	}
	if err == nil && room != nil {
		fields["headroom"], err = ui.JSON(room)
	}
	if err == nil {
		raw, err = json.Marshal(fields)
	}
	if err != nil {
		return err
	}
	return a.PrintJSON(raw)
}

func exitStatus(report *berthv1.CapacityReport) error {
	switch hosts, racks := report.GetHosts(), report.GetRacks(); {
	case hosts.GetFails()+racks.GetFails() > 0:
		return &cli.ExitStatus{Code: exitFails}
	case hosts.GetUnknown()+racks.GetUnknown() > 0:
		return &cli.ExitStatus{Code: exitUnknown}
	}
	return nil
}
