package tools

import (
	"bytes"
	"context"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/berthd/berth/command/fleet/snapshot"
	"github.com/berthd/berth/command/history"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/sim"
	"github.com/berthd/berth/command/sim/queuesim"
	"github.com/berthd/berth/command/workload/specfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/sim/bench"
	"github.com/berthd/berth/scheduler/sim/events"
	"github.com/berthd/berth/scheduler/sim/replay"
	"github.com/berthd/berth/scheduler/sim/trace"
	"github.com/berthd/berth/scheduler/sim/vm"
	"github.com/berthd/berth/server/inspect"
)

func simCommands(a *cli.App) *cobra.Command {
	return a.Group("sim", "",
		"These commands run the servers' scheduling code on copies of the state. They never change a cluster.",
		simBench(a), simQueue(a), simReplay(a), simWhatif(a))
}

// simLeaf returns a sim command with a -json flag.
func simLeaf(a *cli.App, use, short, long string, do func(context.Context, sim.Output) error) *cobra.Command {
	var asJSON bool
	cmd := a.Leaf(use, short, long, func(ctx context.Context, _ []string) error {
		return do(ctx, sim.Output{W: a.Out, JSON: asJSON, Table: a.Table})
	})
	cmd.Flags().BoolVar(&asJSON, "json", false, "print the result as JSON")
	return cmd
}

func simBench(a *cli.App) *cobra.Command {
	var cfg bench.Config
	var quiet bool
	cmd := simLeaf(a, "bench", "Benchmark placement on a generated cluster",
		"Generates nodes and asks (placement requests) from -seed, and fills the cluster to the utilisation set by -util. Then releases and places asks at a steady rate. All times are CPU time of one thread.\n"+
			"Berth's scheduler (the engine column) is compared with reference policies, each on its own copy of the cluster. Slow policies place fewer asks. The policies differ in the nodes that they score:\n  full_scan         every node\n  log2_sample       the first log2(n) nodes that fit, in random order\n  power_of_two      two random nodes that fit\n  sample_5_percent  the next 5 % of nodes that fit, in round-robin order\n"+
			"To show fragmentation, the cluster is finally brought to 70 % utilisation. The result counts the empty nodes, and how many asks for two whole NUMA cells or for 4 GPUs still fit. See docs/develop/bench.md.",
		func(_ context.Context, out sim.Output) error {
			progress := a.Note
			if out.JSON || quiet {
				progress = func(string, ...any) {}
			}
			return sim.Bench(out, cfg, progress)
		})
	cmd.Example = "  berth sim bench -nodes 100000 -references log2_sample"
	f := cmd.Flags()
	f.IntVar(&cfg.Nodes, "nodes", 10000, "`number` of nodes")
	f.StringVar(&cfg.Cells, "cells", "mixed", "`number` of NUMA cells per node: 1, 2, 4, 8 or mixed (six hardware types, some with GPUs)")
	f.IntVar(&cfg.Asks, "asks", 20000, "`number` of asks to measure")
	f.IntVar(&cfg.Shapes, "shapes", 20, "`number` of distinct ask shapes, which are combinations of requested resources")
	f.Float64Var(&cfg.Util, "util", 0.8, "`fraction` of the cluster's CPU or memory to keep in use, above 0 and at most 1")
	f.IntVar(&cfg.JobSize, "job-size", 1, "`number` of instances per ask")
	f.IntVar(&cfg.Classes, "classes", 0, "`number` of constraint classes, each matching about half of the nodes (default: none)")
	f.BoolVar(&cfg.Spread, "spread", false, "spread each ask over racks of 40 nodes")
	f.BoolVar(&cfg.Verify, "verify", false, "compare every placement with a full scan (makes the measured times unreliable)")
	f.Uint64Var(&cfg.Seed, "seed", 1, "random `seed`")
	f.StringSliceVar(&cfg.References, "references", nil, "comma-separated `names` of the reference policies to measure (default: all)")
	f.BoolVar(&quiet, "quiet", false, "do not print progress")
	return cmd
}

func simQueue(a *cli.App) *cobra.Command {
	var cfg queuesim.Config
	cmd := simLeaf(a, "queue", "Simulate a job queue and report utilisation and waiting times",
		"Generates a stream of batch jobs, from one GPU to gangs of 64, and runs it in simulated time on nodes with 8 GPUs.\n"+
			"The same stream runs under three policies. The fair-share and fifo policies are Berth's queue with and without fair share. Both hold capacity for the job at the head of the queue, and backfill with other jobs. The greedy policy starts every job that fits and holds no capacity.\n"+
			"With -half-life, the past-use policy follows: fair share that also weighs past use. Each policy then shows the namespaces' shares of the GPU time.\n"+
			"Utilisation is measured until the last job arrives. BACKLOG counts the jobs that are still pending then.\n"+
			"60 % of the jobs need one GPU, 35 % need 2 to 8, and 5 % are gangs. They run for 5 minutes to 4 hours. "+
			"Priorities, quotas, users and start-up time are not modelled.",
		func(ctx context.Context, out sim.Output) error { return sim.Queue(ctx, out, cfg) })
	cmd.Example = "  berth sim queue -nodes 32 -load 1.2 -limited 1"
	f := cmd.Flags()
	f.IntVar(&cfg.Nodes, "nodes", 64, "`number` of nodes")
	f.IntVar(&cfg.Jobs, "jobs", 4000, "`number` of jobs")
	f.Float64Var(&cfg.Load, "load", 1, "requested GPU time as a `fraction` of the cluster's capacity")
	f.IntVar(&cfg.Namespaces, "namespaces", 3, "`number` of namespaces; each submits half as many jobs as the previous one")
	f.Float64Var(&cfg.Limited, "limited", 0.5, "`fraction` of jobs that set max_run_time")
	f.DurationVar(&cfg.HalfLife, "half-life", 0, "also simulate fair share with past use, which counts half after this `duration`")
	f.DurationVar(&cfg.PastUse, "past-use", 0, "with -half-life: team-1 has held the whole cluster for this `duration` before the first job")
	f.Uint64Var(&cfg.Seed, "seed", 1, "random `seed`")
	return cmd
}

const replayHelp = history.ReplayHelp + "\n" +
	"With -trace, -nodes or -pods, replays a trace in the format given by -trace. Files may be gzipped, and CSV columns are identified by their headers. The result counts violations, which are placements that an independent check finds invalid. The formats are:\n" +
	"openb (Alibaba's 2023 GPU trace): places the pods in -pods on the nodes in -nodes, one at a time. Pods never exit, and those that do not fit are dropped. The order comes from -arrivals, or pods are sampled at random until their GPU demand reaches -tune times the cluster's capacity. The berth policy knows only the pods that have arrived so far. The other policies reproduce the FGD paper (USENIX ATC '23). The result shows the allocated and the fragmented share of GPUs as requests grow from 0 to 130 %.\n" +
	"huawei (mdl1104's VM placement dataset): places the VMs in -pods on the hosts in -nodes, which have two NUMA cells each, with racks from -racks. VMs never exit. An affinity group shares a rack or host, an anti-affinity group uses distinct hosts, and fault domains use distinct racks. Fragmentation is the share of free CPUs on hosts where the next VM is not expected to fit.\n" +
	"azure (Azure's 2017 VM trace): places the VMs in -pods on -hosts identical hosts, each VM in one NUMA cell, and releases them after the lifetimes in -durations. -flavors and -intervals map the codes in those two files to VM sizes and lifetimes.\n" +
	"events (the output of /v1/events, one JSON object per line): places and releases the allocations in -pods at their recorded times. -nodes optionally names a snapshot with the initial state. Quotas and reservations are ignored. " +
	"To record one, save a snapshot, and then the response of /v1/events?topics=job&topics=alloc&topics=node.\n" +
	"With -rebalance, a VM trace is replayed with and without a rebalancing policy, and the result compares the gain with the moves. A round follows each arrival time of azure, and each VM of huawei that does not fit."

func simReplay(a *cli.App) *cobra.Command {
	o := sim.Replay{ReadSnapshot: readSnapshotView}
	var past history.Replay
	var cmd *cobra.Command
	pastFlags, traceFlags := pflag.NewFlagSet("history", pflag.ContinueOnError), newTraceFlags(&o)
	past.Register(pastFlags)
	cmd = simLeaf(a, "replay", "Replay the cluster's history with other nodes, quotas or weights, or replay a trace", replayHelp,
		func(ctx context.Context, out sim.Output) error {
			switch ofPast, ofTrace := firstChanged(pastFlags), firstChanged(traceFlags); {
			case ofTrace == "":
				a.Output.JSON = out.JSON
				return past.Run(ctx, a)
			case ofPast != "":
				return cli.UsageError(cmd, "-%s applies to the cluster's history, and -%s to a trace", ofPast, ofTrace)
			}
			return o.Run(out)
		})
	cmd.Example = "  berth sim replay -since 30d -add-nodes 2 -like gpu1\n  berth sim replay -quota lab:gpu=32 -weight lab=2 -svg replay.svg\n" +
		"  berth sim replay -nodes nodes.csv -pods pods.csv -policy FGD\n  berth sim replay -trace events -nodes a.snap -pods events.ndjson"
	cmd.Flags().AddFlagSet(pastFlags)
	cmd.Flags().AddFlagSet(traceFlags)
	return cmd
}

// firstChanged returns the name of a flag that the command line sets, or "".
func firstChanged(flags *pflag.FlagSet) (name string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed && name == "" {
			name = f.Name
		}
	})
	return name
}

func newTraceFlags(o *sim.Replay) *pflag.FlagSet {
	f := pflag.NewFlagSet("trace", pflag.ContinueOnError)
	f.StringVar(&o.Trace, "trace", "", "trace `format`: "+sim.Traces()+" (default: openb with -nodes and -pods, otherwise the cluster's history)")
	f.StringVar(&o.Nodes, "nodes", "", "`file` with the nodes")
	f.StringVar(&o.Pods, "pods", "", "`file` with the workload")
	f.StringVar(&o.Arrivals, "arrivals", "", "openb: `file` with the order of pods and the tie-break order of nodes (default: sampled from -seed)")
	f.StringVar(&o.Policy, "policy", "berth", "policy `name`: "+strings.Join(replay.Policies(), ", ")+"; for VM traces "+
		strings.Join(vm.Policies(), ", ")+"; for events "+strings.Join(events.Policies(), ", "))
	f.Int64Var(&o.Seed, "seed", 42, "openb: random `seed` for the order of pods and for policy Random")
	f.Float64Var(&o.Tune, "tune", trace.Tune, "openb: total GPU demand as a `multiple` of the cluster's GPUs, without -arrivals")
	f.StringVar(&o.Racks, "racks", "", "huawei: `file` with the rack of each host (default: one rack)")
	f.StringVar(&o.Affinity, "affinity", "rack", "huawei: `scope` of an affinity group: rack or host")
	f.StringVar(&o.Durations, "durations", "", "azure: `file` with the lifetimes of the VMs")
	f.StringVar(&o.Flavors, "flavors", "", "azure: `file` with the VM flavours")
	f.StringVar(&o.Intervals, "intervals", "", "azure: `file` with the lifetime bins")
	f.IntVar(&o.Hosts, "hosts", 1000, "azure: `number` of hosts")
	f.IntVar(&o.HostCells, "host-cells", 2, "azure: `number` of NUMA cells per host")
	f.IntVar(&o.HostCPUs, "host-cpus", 64, "azure: `number` of vCPUs per host")
	f.IntVar(&o.HostMemoryGiB, "host-memory", 256, "azure: memory per host in `GiB`")
	defaults := sim.DefaultRebalance()
	f.StringSliceVar(&o.Rebalance.Goals, "rebalance", nil, "VM traces: comma-separated `goals` of a rebalancing policy: waiting, consolidate")
	f.Uint32Var(&o.Rebalance.MaxMoves, "max-moves", defaults.MaxMoves, "with -rebalance: `number` of moves per period")
	f.Uint32Var(&o.Rebalance.MaxNodes, "max-nodes", defaults.MaxNodes, "with -rebalance: `number` of source nodes per round")
	f.DurationVar(&o.Rebalance.Period, "period", defaults.Period, "with -rebalance: `duration` to which -max-moves applies")
	f.DurationVar(&o.Rebalance.Cooldown, "cooldown", defaults.Cooldown, "with -rebalance: `duration` for which a VM stays after its placement or move")
	return f
}

func simWhatif(a *cli.App) *cobra.Command {
	w := sim.WhatIf{PrintExplanation: a.PrintExplanation}
	var snapshot, jobFile string
	var live bool
	var spec specfile.SpecFlags
	cmd := simLeaf(a, "whatif", "Preview the effect of adding, removing or draining nodes, or running a job",
		"Applies the change to a copy of the cluster state, from a snapshot file or from the servers. Then places the instances of the job set by -job, the instances that lose their node and the pending instances. The cluster is not changed.\n"+
			"-svg draws the resulting NUMA cells, cores, memory, hugepages and devices. In a browser, hover over a resource to see its holder.\n"+
			"-remove-nodes also reports what else those hosts take with them, as `berth capacity` does: the quorum, Ceph, pools, gateways and local data.\n"+
			"A running job is shown after its update; to preview the rollout, use `berth job plan`. Quotas and active reservations apply, "+
			"but the leader's holds do not. -live needs the capability admin or backup.\n"+
			"Exit codes: 0 if all instances can be placed, 2 if some cannot or something else is lost, 1 on error.",
		func(ctx context.Context, out sim.Output) error {
			store, err := clusterState(ctx, a, snapshot, live)
			if err == nil && jobFile != "" {
				w.Job, err = specfile.LoadJob(a, jobFile, &spec)
			}
			if err != nil {
				return err
			}
			ok, err := w.Run(ctx, out, store.View(), clusterServers(ctx, a, store, live))
			if err == nil && !ok {
				return &cli.ExitStatus{Code: cli.ExitNotPlaced}
			}
			return err
		})
	cmd.Example = "  berth sim whatif -live -drain n7\n  berth sim whatif -snapshot a.snap -add-nodes 4 -like gpu1 -job train.hcl -svg cluster.svg"
	f := cmd.Flags()
	f.StringVar(&snapshot, "snapshot", "", "read the cluster state from this snapshot `file`")
	f.BoolVar(&live, "live", false, "fetch the cluster state from the servers")
	f.IntVar(&w.Add, "add-nodes", 0, "`number` of nodes to add")
	f.StringVar(&w.Like, "like", "", "existing `node` that the added nodes are copies of")
	f.StringSliceVar(&w.Remove, "remove-nodes", nil, "comma-separated names or IDs of `nodes` to remove")
	f.StringSliceVar(&w.Drain, "drain", nil, "comma-separated names or IDs of `nodes` to drain")
	f.StringVar(&jobFile, "job", "", "spec `file` of a job to run or update")
	f.StringVar(&w.SVG, "svg", "", "draw the cluster to this `file` as SVG; use - for standard output")
	f.BoolVar(&w.ByPriority, "by-priority", false, "colour the drawing by priority instead of by job")
	spec.Register(cmd)
	return cmd
}

// clusterState reads the state from a snapshot file or, if live, from the servers.
func clusterState(ctx context.Context, a *cli.App, file string, live bool) (*inspect.Store, error) {
	if live == (file != "") {
		return nil, problem.New(problem.Invalid, "sim whatif", "specify exactly one of -snapshot FILE and -live")
	}
	if !live {
		f, err := os.Open(file)
		if err != nil {
			return nil, problem.New(problem.Invalid, file, "cannot read the snapshot: %w", ui.PathCause(err))
		}
		defer f.Close()
		_, store, err := snapshot.Read(f, file)
		return store, err
	}
	c, err := a.API()
	if err != nil {
		return nil, err
	}
	var saved bytes.Buffer
	if _, err := c.SaveSnapshot(ctx, &saved); err != nil {
		return nil, err
	}
	_, store, err := snapshot.Read(&saved, "the servers' snapshot")
	return store, err
}

// clusterServers returns the servers' current status if live, and if the caller may read it. Otherwise it returns the
// servers that the state lists.
func clusterServers(ctx context.Context, a *cli.App, store *inspect.Store, live bool) *berthv1.GetRaftResponse {
	if live {
		c, _ := a.API() // it has fetched the state
		if raft, err := c.Operator.GetRaft(ctx, &berthv1.GetRaftRequest{}); err == nil {
			return raft
		}
	}
	return inspect.Roster(store)
}

func readSnapshotView(r io.Reader, name string) (*inspect.View, error) {
	_, store, err := snapshot.Read(r, name)
	if err != nil {
		return nil, err
	}
	return store.View(), nil
}
