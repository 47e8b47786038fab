package sim

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"io"
	"maps"
	"math/rand"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/scheduler/sim/events"
	"github.com/berthd/berth/scheduler/sim/replay"
	"github.com/berthd/berth/scheduler/sim/trace"
	"github.com/berthd/berth/scheduler/sim/vm"
	"github.com/berthd/berth/server/inspect"
)

// Replay holds the options of berth sim replay. The fields are named after the flags.
type Replay struct {
	Trace, Nodes, Pods, Arrivals, Policy string
	Seed                                 int64
	Tune                                 float64

	Racks, Affinity                           string
	Durations, Flavors, Intervals             string
	Hosts, HostCells, HostCPUs, HostMemoryGiB int

	Rebalance Rebalance

	// ReadSnapshot decodes a snapshot. name appears in errors.
	ReadSnapshot func(r io.Reader, name string) (*inspect.View, error)
}

var replayers = map[string]func(*Replay, Output) error{
	"openb": (*Replay).openb, "huawei": (*Replay).huawei, "azure": (*Replay).azure, "events": (*Replay).events,
}

// Traces returns the names of the supported trace formats, separated by commas.
func Traces() string { return strings.Join(slices.Sorted(maps.Keys(replayers)), ", ") }

// Run replays the trace and prints the result.
func (o *Replay) Run(out Output) error {
	o.Trace = cmp.Or(o.Trace, "openb")
	run := replayers[o.Trace]
	if run == nil {
		return problem.New(problem.Invalid, "trace", "unknown trace format %q", o.Trace).WithRemedy("use one of %s", Traces())
	}
	if err := o.checkRebalance(); err != nil {
		return err
	}
	return run(o, out)
}

func (o *Replay) openb(out Output) error {
	nodes, err := readFile("-nodes", o.Nodes, trace.ReadNodes)
	if err != nil {
		return err
	}
	pods, err := readFile("-pods", o.Pods, trace.ReadPods)
	if err != nil {
		return err
	}
	var order trace.Arrivals
	if o.Arrivals == "" {
		order, err = trace.Draw(pods, nodes, rand.New(rand.NewSource(o.Seed)), o.Tune)
	} else {
		order, err = readFile("-arrivals", o.Arrivals, func(r io.Reader) (trace.Arrivals, error) {
			return trace.ReadArrivals(r, len(pods), len(nodes))
		})
	}
	if err != nil {
		return err
	}
	r, err := replay.Run(nodes, pods, order, o.Policy, rand.New(rand.NewSource(o.Seed)).Intn)
	if err != nil {
		return err
	}
	if out.JSON {
		return out.printJSON(r)
	}
	t := newTable(0, "REQUESTED", "ALLOCATED", "FRAGMENTED")
	for x := 0; x <= replay.Percent; x += 10 {
		t.Add(percent(float64(x), 0), percent(r.AllocatedPercent[x], 2), percent(r.Fragmentation[x], 2))
	}
	out.table(t, "%s: %d of %d pods not placed, %d violations\n", r.Policy, r.Unplaced, r.Arrived, r.Violations)
	return nil
}

func (o *Replay) huawei(out Output) error {
	if o.Affinity != "rack" && o.Affinity != "host" {
		return problem.New(problem.Invalid, "-affinity", "must be rack or host, got %q", o.Affinity)
	}
	hosts, err := readFile("-nodes", o.Nodes, vm.ReadHosts)
	if err != nil {
		return err
	}
	for i := range hosts {
		hosts[i].Rack = "0"
	}
	if o.Racks != "" {
		if _, err = readFile("-racks", o.Racks, func(r io.Reader) (bool, error) { return true, vm.ReadRacks(r, hosts) }); err != nil {
			return err
		}
	}
	vms, err := readFile("-pods", o.Pods, vm.ReadMachines)
	if err != nil {
		return err
	}
	if len(o.Rebalance.Goals) > 0 {
		gain, err := vm.PlaceRebalanced(hosts, vms, vm.Rules{SameHost: o.Affinity == "host"}, o.Rebalance.policy())
		return printGain(out, gain, err)
	}
	r, err := vm.Place(hosts, vms, o.Policy, vm.Rules{SameHost: o.Affinity == "host"})
	if err != nil {
		return err
	}
	if out.JSON {
		return out.printJSON(r)
	}
	out.printf("%s: %d of %d VMs placed on %d hosts, %d violations\n", r.Policy, r.Placed, r.Machines, r.Hosts, r.Violations)
	t := newTable(1, "STRATEGY", "VMS", "NOT PLACED")
	for _, name := range []string{"none", "affinity", "anti-affinity", "fault_domain"} {
		t.Add(name, r.Strategies[name].Machines, r.Strategies[name].Unplaced)
	}
	out.table(t, "CPU %.2f %%, memory %.2f %%, %d hosts untouched, fragmentation %.2f %%\n",
		r.CPUPercent, r.MemoryPercent, r.UntouchedHosts, r.FragmentationPercent)
	return nil
}

func (o *Replay) azure(out Output) error {
	flavors, err := readFile("-flavors", o.Flavors, vm.ReadFlavors)
	if err != nil {
		return err
	}
	lifetimes, err := readFile("-intervals", o.Intervals, vm.ReadIntervals)
	if err != nil {
		return err
	}
	vms, err := readFile("-pods", o.Pods, func(arrivals io.Reader) ([]vm.Machine, error) {
		return readFile("-durations", o.Durations, func(durations io.Reader) ([]vm.Machine, error) {
			return vm.ReadArrivals(arrivals, durations, flavors, lifetimes)
		})
	})
	if err != nil {
		return err
	}
	hosts, err := vm.UniformHosts(o.Hosts, o.HostCells, vm.Room{CPU: int64(o.HostCPUs), Memory: int64(o.HostMemoryGiB) * 1024})
	if err != nil {
		return err
	}
	if len(o.Rebalance.Goals) > 0 {
		gain, err := vm.ChurnRebalanced(hosts, vms, o.Rebalance.policy())
		return printGain(out, gain, err)
	}
	r, err := vm.Churn(hosts, vms, o.Policy)
	if err != nil {
		return err
	}
	if out.JSON {
		return out.printJSON(r)
	}
	t := newTable(0, "HOURS", "VMS", "EMPTY HOSTS", "CPU", "PACKING")
	for i := 0; i < len(r.Samples); i += 6 {
		s := r.Samples[i]
		t.Add(s.Seconds/3600, s.Machines, s.EmptyHosts, percent(s.CPUPercent, 1), percent(s.PackingPercent, 1))
	}
	out.table(t, "%s: %d of %d VMs placed on %d hosts, %d violations\nmean: %.1f empty hosts, CPU %.2f %% of all hosts, %.2f %% of hosts in use\n",
		r.Policy, r.Placed, r.Machines, r.Hosts, r.Violations, r.MeanEmptyHosts, r.MeanCPUPercent, r.MeanPackingPercent)
	return nil
}

// eventRows is roughly how many samples the table of an event replay shows.
const eventRows = 24

func (o *Replay) events(out Output) error {
	start := &events.Start{}
	if o.Nodes != "" {
		view, err := readFile("-nodes", o.Nodes, func(r io.Reader) (*inspect.View, error) { return o.ReadSnapshot(r, o.Nodes) })
		if err != nil {
			return err
		}
		start = &events.Start{Nodes: slices.Collect(view.Nodes("")), Jobs: slices.Collect(view.Jobs("", "")), Allocs: slices.Collect(view.Allocs(""))}
	}
	r, err := readFile("-pods", o.Pods, func(in io.Reader) (*events.Result, error) { return events.Replay(in, start, o.Policy) })
	if err != nil {
		return err
	}
	if out.JSON {
		return out.printJSON(r)
	}
	t, step := newTable(1, "TIME", "ALLOCS", "NODES", "EMPTY", "CPU"), (len(r.Samples)+eventRows-1)/eventRows
	for i, s := range r.Samples {
		if i%step == 0 || i == len(r.Samples)-1 {
			t.Add(s.Time.UTC().Format(time.RFC3339), s.Allocs, s.Nodes, s.EmptyNodes, percent(s.CPUPercent, 1))
		}
	}
	out.table(t, "%s: %d of %d allocations placed, %d on a different node than recorded, %d violations, %d skipped (unknown job)\n",
		r.Policy, r.Arrived-r.Unplaced, r.Arrived, r.Moved, r.Violations, r.Skipped)
	return nil
}

// maxTraceBytes limits the uncompressed size of a gzipped trace. Tests lower it.
var maxTraceBytes int64 = 4 << 30

// readFile parses the plain or gzipped file that a flag names. Errors name the flag or the file.
func readFile[T any](flag, path string, parse func(io.Reader) (T, error)) (T, error) {
	var zero T
	if path == "" {
		return zero, problem.New(problem.Invalid, flag, "a file is required").WithRemedy("add %s FILE", flag)
	}
	f, err := os.Open(path)
	if err != nil {
		return zero, problem.New(problem.Invalid, flag, "%w", err)
	}
	defer func() { _ = f.Close() }()
	in := bufio.NewReader(f)
	var text io.Reader = in
	unpacked := &io.LimitedReader{N: maxTraceBytes + 1}
	if magic, _ := in.Peek(2); bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		z, err := gzip.NewReader(in)
		if err != nil {
			return zero, problem.New(problem.Invalid, path, "invalid gzip file: %w", err)
		}
		unpacked.R, text = z, unpacked
	}
	v, err := parse(text)
	var p *problem.Error
	switch {
	case unpacked.N == 0: // the parser saw a truncated file
		return zero, problem.New(problem.Invalid, path, "the uncompressed file exceeds %d bytes", maxTraceBytes).
			WithRemedy("uncompress it first")
	case errors.As(err, &p):
		return zero, problem.New(p.Kind, path+": "+p.Field, "%s", p.Reason).WithRemedy("%s", p.Remedy)
	case err != nil:
		return zero, problem.New(problem.Invalid, path, "%w", err)
	}
	return v, nil
}
