package tools

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/bench"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/lib/tree"
	"github.com/berthd/berth/problem"
)

func benchCommands(a *cli.App) *cobra.Command {
	return a.Group("bench", "", "", benchPlane(a), benchAgent(a), benchContainer(a), benchDispatch(a), benchFleet(a), benchMember(a))
}

func benchPlane(a *cli.App) *cobra.Command {
	p := bench.Plane{Apart: true}
	var asJSON, verbose, compare, compareUsage, compareHistory bool
	cmd := a.Leaf("plane", "Benchmark the control plane: placement, Raft and dispatch",
		"Starts servers in this process and simulated agents in a subprocess, submits jobs through the API, and waits until every allocation is durable and acknowledged. Put -dir on the same kind of disk as the servers will use.\n"+
			"Rates are measured from the first submission until the last allocation is durable. The idle latencies (one_submit_* in JSON) are measured afterwards, with one job at a time.",
		func(ctx context.Context, _ []string) error {
			p.Progress = a.Err
			if asJSON {
				p.Progress = io.Discard
			}
			if verbose {
				p.Log = slog.NewTextHandler(a.Err, nil)
			}
			if compare {
				cost, err := p.CompareSecured(ctx)
				if err != nil {
					return err
				}
				return printBench(a, cost, asJSON)
			}
			if compareHistory {
				cost, err := p.CompareHistory(ctx)
				if err != nil {
					return err
				}
				return printBench(a, cost, asJSON)
			}
			if compareUsage {
				cost, err := p.CompareUsage(ctx)
				if err != nil {
					return err
				}
				return printBench(a, cost, asJSON)
			}
			result, err := p.Run(ctx)
			if err != nil {
				return err
			}
			return printBench(a, result, asJSON)
		})
	f := cmd.Flags()
	f.IntVar(&p.Servers, "servers", 3, "`number` of servers")
	f.IntVar(&p.Nodes, "nodes", 1000, "`number` of simulated nodes")
	f.IntVar(&p.Allocs, "allocs", 100000, "total `number` of allocations")
	f.IntVar(&p.Jobs, "jobs", 100, "`number` of jobs")
	f.StringVar(&p.Dir, "dir", "", "parent `directory` for the servers' temporary data (default $TMPDIR)")
	f.DurationVar(&p.Timeout, "timeout", 10*time.Minute, "maximum `duration` of the run")
	f.StringVar(&p.CPUProfile, "cpuprofile", "", "write a CPU profile of the servers to `file`; also writes FILE.opening (session setup), FILE.restart (a server restart) and FILE.agents (the simulated agents)")
	f.BoolVar(&p.Secured, "secured", false, "use mTLS with one connection per node, tokens and the audit log")
	f.BoolVar(&compare, "compare-secured", false, "run the benchmark with and without -secured, and compare the results")
	f.BoolVar(&compareUsage, "compare-usage", false, "run the benchmark with and without usage reports from the agents, three times, and compare the results")
	f.BoolVar(&compareHistory, "compare-history", false, "run the benchmark with and without the history, five times, and compare the results")
	cmd.MarkFlagsMutuallyExclusive("compare-secured", "compare-usage", "compare-history")
	f.BoolVar(&verbose, "verbose", false, "print server logs to standard error")
	f.BoolVar(&asJSON, "json", false, "print the results as JSON")
	return cmd
}

// benchFleet is the subprocess in which `bench plane` runs its simulated agents.
func benchFleet(a *cli.App) *cobra.Command {
	f := bench.Fleet{}
	cmd := a.Leaf("fleet ADDRESSES", "Run simulated agents for bench plane until standard input closes", "",
		func(ctx context.Context, args []string) error {
			f.Servers = strings.Split(args[0], ",")
			return f.Run(ctx, a.In, a.Out)
		})
	cmd.Hidden = true
	cmd.Flags().IntVar(&f.Nodes, "nodes", 1000, "`number` of nodes")
	cmd.Flags().StringVar(&f.Dir, "dir", "", "`directory` of the run")
	cmd.Flags().BoolVar(&f.OwnConns, "own-conns", false, "open one connection per node")
	cmd.Flags().BoolVar(&f.Usage, "usage", false, "report usage")
	cmd.Flags().StringVar(&f.CPUProfile, "cpuprofile", "", "`file` for a CPU profile")
	return cmd
}

// benchMember is the subprocess in which `bench plane` restarts a server.
func benchMember(a *cli.App) *cobra.Command {
	m := bench.Member{}
	var verbose bool
	cmd := a.Leaf("member DIRECTORY", "Run a restarted server for bench plane until standard input closes", "",
		func(ctx context.Context, args []string) error {
			if m.Dir = args[0]; verbose {
				m.Log = slog.NewTextHandler(a.Err, nil)
			}
			return m.Run(ctx, a.In, a.Out)
		})
	cmd.Hidden = true
	f := cmd.Flags()
	f.IntVar(&m.Servers, "servers", 3, "`number` of servers")
	f.IntVar(&m.Nodes, "nodes", 1000, "`number` of nodes")
	f.StringSliceVar(&m.Ports, "ports", nil, "`addresses` for gRPC, HTTP, Raft and gossip")
	f.StringVar(&m.Join, "join", "", "gossip `address` of another server")
	f.Uint64Var(&m.Revision, "revision", 0, "state `revision` to wait for")
	f.StringVar(&m.CPUProfile, "cpuprofile", "", "`file` for a CPU profile")
	f.BoolVar(&verbose, "verbose", false, "print logs to standard error")
	return cmd
}

func benchAgent(a *cli.App) *cobra.Command {
	b := bench.Agent{Single: 30, Settle: 5 * time.Second, Nap: 10 * time.Second}
	cmd := benchOnHost(a, "agent", "Benchmark the agent: task start time, memory and idle CPU",
		"Starts a server and an agent as separate processes on loopback, runs tasks with the exec driver, and measures the agent's processes. Requires root. All processes and data are removed on exit.\n"+
			"Start time is measured until the API reports the tasks as running. Memory per task is the overhead of the agent and the task supervisors (shims), and excludes the task's own memory.",
		5*time.Minute, func(ctx context.Context, h benchHost) (fmt.Stringer, error) {
			b.Dir, b.Timeout, b.Progress = h.dir, h.timeout, h.progress
			return b.Run(ctx)
		})
	cmd.Flags().IntVar(&b.Tasks, "tasks", 100, "`number` of tasks to submit as one job")
	cmd.Flags().IntVar(&b.Sleeping, "sleeping", 300, "`number` of idle tasks for the memory and CPU measurements")
	return cmd
}

func benchDispatch(a *cli.App) *cobra.Command {
	b := bench.Dispatch{}
	cmd := benchOnHost(a, "dispatch", "Benchmark the throughput of short dispatched jobs",
		"Starts a server and an agent as separate processes on loopback and dispatches a parameterized exec job many times. Fails unless every run executes exactly once, then waits until all runs are garbage-collected. Requires root. All processes and data are removed on exit.",
		30*time.Minute, func(ctx context.Context, h benchHost) (fmt.Stringer, error) {
			b.Dir, b.Timeout, b.Progress = h.dir, h.timeout, h.progress
			return b.Run(ctx)
		})
	cmd.Flags().IntVar(&b.Runs, "runs", 10000, "`number` of runs to dispatch")
	return cmd
}

// benchHost holds the options of the benchmarks that start a server and an agent.
type benchHost struct {
	dir      string // temporary, initially empty
	timeout  time.Duration
	progress io.Writer
}

func benchOnHost(a *cli.App, name, short, long string, timeout time.Duration, run func(context.Context, benchHost) (fmt.Stringer, error)) *cobra.Command {
	h := benchHost{progress: a.Err}
	var dir string
	var asJSON bool
	cmd := a.Leaf(name, short, long, func(ctx context.Context, _ []string) (err error) {
		if asJSON {
			h.progress = io.Discard
		}
		if h.dir, err = os.MkdirTemp(dir, "berth-bench-"); err != nil {
			return problem.New(problem.Invalid, "-dir", "cannot create a data directory: %w", err)
		}
		defer func() {
			if removeErr := tree.Remove(h.dir); err == nil && removeErr != nil {
				err = fmt.Errorf("removing %s: %w", h.dir, removeErr)
			}
		}()
		result, err := run(ctx, h)
		if err != nil {
			return err
		}
		return printBench(a, result, asJSON)
	})
	f := cmd.Flags()
	f.StringVar(&dir, "dir", "", "parent `directory` for temporary data (default $TMPDIR)")
	f.DurationVar(&h.timeout, "timeout", timeout, "maximum `duration` of the run")
	f.BoolVar(&asJSON, "json", false, "print the results as JSON")
	return cmd
}

func printBench(a *cli.App, result fmt.Stringer, asJSON bool) error {
	if !asJSON {
		a.Printf("%s", result)
		return nil
	}
	out := json.NewEncoder(a.Out)
	out.SetIndent("", "  ")
	return out.Encode(result)
}
