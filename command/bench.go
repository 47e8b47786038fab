package command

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
	"github.com/berthd/berth/command/internal/daemon"
	"github.com/berthd/berth/problem"
)

func (a *app) benchCommands() *cobra.Command {
	return a.group("bench", "Measure Berth on this machine", "", a.benchPlane(), a.benchAgent(), a.benchContainer(), a.benchDispatch(), a.benchFleet(), a.benchMember())
}

func (a *app) benchPlane() *cobra.Command {
	p := bench.Plane{Apart: true}
	var asJSON, verbose, compare bool
	cmd := a.leaf("plane", "Measure the control plane: servers, placement, Raft, dispatch",
		"Starts servers with their data on disk in this process and simulated agents in another, submits jobs through the API, and waits until every allocation is durable and acknowledged by its agent. Put -dir on the kind of disk that the servers will have.\n"+
			"Rates count from the first submission until the last allocation is durable; one_submit figures are those of single jobs on the idle cluster afterwards.",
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
				return a.printBench(cost, asJSON)
			}
			result, err := p.Run(ctx)
			if err != nil {
				return err
			}
			return a.printBench(result, asJSON)
		})
	f := cmd.Flags()
	f.IntVar(&p.Servers, "servers", 3, "`number` of servers")
	f.IntVar(&p.Nodes, "nodes", 1000, "`number` of simulated nodes")
	f.IntVar(&p.Allocs, "allocs", 100000, "`number` of allocations in all")
	f.IntVar(&p.Jobs, "jobs", 100, "`number` of jobs that they belong to")
	f.StringVar(&p.Dir, "dir", "", "`directory` for the servers' data, which is removed at the end (default the system's for temporary files)")
	f.DurationVar(&p.Timeout, "timeout", 10*time.Minute, "`duration` after which to give up")
	f.StringVar(&p.CPUProfile, "cpuprofile", "", "`file` for a CPU profile of the servers; FILE.opening takes the time until all sessions are open, FILE.restart a server's restart, FILE.agents the simulated agents' (go tool pprof reads them)")
	f.BoolVar(&p.Secured, "secured", false, "use mTLS with one connection per node, tokens and the audit log")
	f.BoolVar(&compare, "compare-secured", false, "run unsecured and secured, and print the ratios")
	f.BoolVar(&verbose, "verbose", false, "print what the servers log to stderr")
	f.BoolVar(&asJSON, "json", false, "print the figures as JSON")
	return cmd
}

// benchFleet is what "bench plane" runs its simulated agents with.
func (a *app) benchFleet() *cobra.Command {
	f := bench.Fleet{}
	cmd := a.leaf("fleet ADDRESSES", "Simulated agents for bench plane, until stdin ends", "",
		func(ctx context.Context, args []string) error {
			f.Servers = strings.Split(args[0], ",")
			return f.Run(ctx, a.In, a.Out)
		})
	cmd.Hidden = true
	cmd.Flags().IntVar(&f.Nodes, "nodes", 1000, "`number` of nodes")
	cmd.Flags().StringVar(&f.Dir, "dir", "", "`directory` of the run")
	cmd.Flags().BoolVar(&f.OwnConns, "own-conns", false, "open one connection per node")
	cmd.Flags().StringVar(&f.CPUProfile, "cpuprofile", "", "`file` for a CPU profile")
	return cmd
}

// benchMember is what "bench plane" restarts a server as.
func (a *app) benchMember() *cobra.Command {
	m := bench.Member{}
	var verbose bool
	cmd := a.leaf("member DIRECTORY", "A server that comes back to the cluster of bench plane, until stdin ends", "",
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
	f.Uint64Var(&m.Revision, "revision", 0, "`revision` of the state that it waits for")
	f.StringVar(&m.CPUProfile, "cpuprofile", "", "`file` for a CPU profile")
	f.BoolVar(&verbose, "verbose", false, "print what it logs to stderr")
	return cmd
}

func (a *app) benchAgent() *cobra.Command {
	b := bench.Agent{Single: 30, Settle: 5 * time.Second, Nap: 10 * time.Second}
	cmd := a.benchOnHost("agent", "Measure the agent: memory, start of tasks, what a sleeping task costs",
		"Starts a server and an agent as processes of their own on loopback, has the agent run real tasks with the exec driver, and looks at its processes. Needs root. At the end, and on Ctrl-C, everything is stopped and removed.\n"+
			"Times end when the API tells the submitter that the tasks run. The memory of a task is its share of the shims and of what the agent has grown by; what the task itself takes is not counted.",
		5*time.Minute, func(ctx context.Context, h benchHost) (fmt.Stringer, error) {
			b.Dir, b.Timeout, b.Progress = h.dir, h.timeout, h.progress
			return b.Run(ctx)
		})
	cmd.Flags().IntVar(&b.Tasks, "tasks", 100, "`number` of tasks to submit as one job")
	cmd.Flags().IntVar(&b.Sleeping, "sleeping", 300, "`number` of tasks to leave sleeping")
	return cmd
}

func (a *app) benchDispatch() *cobra.Command {
	b := bench.Dispatch{}
	cmd := a.benchOnHost("dispatch", "Measure short jobs: dispatched, run and forgotten by the thousand",
		"Starts a server and an agent as processes of their own on loopback and dispatches a job with parameters, many times. Each run is a real task of the exec driver. Fails unless each has run once, and waits until neither the server nor the agent has anything of them any more. Needs root. At the end, and on Ctrl-C, everything is stopped and removed.",
		30*time.Minute, func(ctx context.Context, h benchHost) (fmt.Stringer, error) {
			b.Dir, b.Timeout, b.Progress = h.dir, h.timeout, h.progress
			return b.Run(ctx)
		})
	cmd.Flags().IntVar(&b.Runs, "runs", 10000, "`number` of runs to dispatch")
	return cmd
}

// benchHost is what the benches have in common that start a server and an agent.
type benchHost struct {
	dir      string // empty, and removed at the end
	timeout  time.Duration
	progress io.Writer
}

func (a *app) benchOnHost(name, short, long string, timeout time.Duration, run func(context.Context, benchHost) (fmt.Stringer, error)) *cobra.Command {
	h := benchHost{progress: a.Err}
	var dir string
	var asJSON bool
	cmd := a.leaf(name, short, long, func(ctx context.Context, _ []string) (err error) {
		if asJSON {
			h.progress = io.Discard
		}
		if h.dir, err = os.MkdirTemp(dir, "berth-bench-"); err != nil {
			return problem.New(problem.Invalid, "-dir", "no directory for the data can be made: %w", err)
		}
		defer func() {
			if removeErr := daemon.RemoveTree(h.dir); err == nil && removeErr != nil {
				err = fmt.Errorf("removing %s: %w", h.dir, removeErr)
			}
		}()
		result, err := run(ctx, h)
		if err != nil {
			return err
		}
		return a.printBench(result, asJSON)
	})
	f := cmd.Flags()
	f.StringVar(&dir, "dir", "", "`directory` for the data of server and agent, which is removed at the end (default the system's for temporary files)")
	f.DurationVar(&h.timeout, "timeout", timeout, "`duration` after which to give up")
	f.BoolVar(&asJSON, "json", false, "print the figures as JSON")
	return cmd
}

func (a *app) printBench(result fmt.Stringer, asJSON bool) error {
	if !asJSON {
		a.printf("%s", result)
		return nil
	}
	out := json.NewEncoder(a.Out)
	out.SetIndent("", "  ")
	return out.Encode(result)
}
