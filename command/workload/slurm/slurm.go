// Package slurm implements sbatch and the other Slurm commands. They follow Slurm's conventions for
// options, output and errors instead of Berth's, because other programs run them.
package slurm

import (
	"context"
	"errors"
	"net"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// version is the release of Slurm whose behaviour the commands follow.
const version = "22.05.8"

// serverTimeout is Slurm's default MessageTimeout. Workflow managers abort if a command fails while a server restarts.
const serverTimeout, serverRetry = 10 * time.Second, 250 * time.Millisecond

// serveSteps is the command that runs on each node of a job but the first.
const serveSteps = "serve-steps"

// program is one of the commands.
type program struct {
	name, args, short string
	run               func(*invocation, context.Context, []string) error
}

var programs = []program{
	{"sbatch", "[OPTION...] [SCRIPT] [ARG...]", "Submit a batch script", (*invocation).sbatch},
	{"srun", "[OPTION...] COMMAND...", "Run a command as a job, or as a step of the current job", (*invocation).srun},
	{"salloc", "[OPTION...] [COMMAND...]", "Allocate nodes, and run a shell or a command on the first", (*invocation).salloc},
	{"squeue", "[OPTION...]", "List pending and running Slurm jobs", (*invocation).squeue},
	{"scancel", "[OPTION...] [ID...]", "Cancel or signal Slurm jobs", (*invocation).scancel},
	{"sacct", "[OPTION...]", "List current and finished Slurm jobs", (*invocation).sacct},
	{"sinfo", "[OPTION...]", "List partitions and their nodes", (*invocation).sinfo},
	{"scontrol", "COMMAND...", "Show jobs and nodes, and hold, change or requeue jobs", (*invocation).scontrol},
	{"sacctmgr", "[OPTION...] show ENTITY [CONDITION...]", "List your accounts", (*invocation).sacctmgr},
	{"sshare", "[OPTION...]", "List your accounts and their shares", (*invocation).sshare},
	{serveSteps, "", "Run the tasks that srun sends to this node", (*invocation).serveSteps},
}

// Commands returns `berth slurm`.
func Commands(a *cli.App) *cobra.Command {
	group := a.Group("slurm", "Run Slurm scripts with sbatch, srun and related commands",
		"These commands take Slurm's options, which --help lists. They connect as the saved login or the BERTH_ variables specify, "+
			"and do not take Berth's global flags. Partitions are node pools, and accounts are projects. "+
			"Without access control, the client states its own Unix identity, and a pool without shared directories shares "+
			"the client's home and working directories.", linkCommand(a))
	for _, p := range programs {
		cmd := a.Leaf(p.name+" "+p.args, p.short, "", func(ctx context.Context, args []string) error { return &cli.ExitStatus{Code: p.main(ctx, a, args)} })
		cmd.DisableFlagParsing, cmd.Args, cmd.Hidden = true, cobra.ArbitraryArgs, p.name == serveSteps
		group.AddCommand(cmd)
	}
	return group
}

// Main runs the command if args are "slurm", its name and its arguments. These commands handle signals
// themselves, and pass their environment on unchanged.
func Main(ctx context.Context, a *cli.App, args []string) (code int, ok bool) {
	for _, p := range programs {
		if len(args) > 1 && args[0] == "slurm" && args[1] == p.name {
			defer a.Close()
			return p.main(ctx, a, args[2:]), true
		}
	}
	return 0, false
}

func (p program) main(ctx context.Context, a *cli.App, args []string) int {
	c := &invocation{App: a, name: p.name, usage: p.name + " " + p.args}
	err := p.run(c, ctx, args)
	c.printWarnings()
	if exit, ok := errors.AsType[*cli.ExitStatus](err); ok {
		return exit.Code
	}
	if err == nil {
		return cli.ExitOK
	}
	c.printError(err)
	return cli.ExitError
}

// invocation is a running command.
type invocation struct {
	*cli.App
	name, usage string
}

func (c *invocation) inJob() bool { return c.Getenv(stepd.JobVariable) != "" }

// api returns a client. Inside a job, the node's agent relays its calls with the job's credentials.
func (c *invocation) api() (*client.Client, error) {
	if c.Client != nil || !c.inJob() {
		return c.API()
	}
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", stepd.Dir+"/"+slurm.SocketFile)
	}
	var err error
	c.Client, err = client.New(client.Config{DialOptions: append(c.DialOptions(), grpc.WithContextDialer(dial))})
	return c.Client, err
}

// list returns the selected jobs of all projects, and the caller's user name.
func (c *invocation) list(ctx context.Context, q *berthv1.ListSlurmJobsRequest) (jobs []*berthv1.SlurmJobStatus, user string, _ error) {
	api, err := c.api()
	if err != nil {
		return nil, "", err
	}
	for q.Namespace = "*"; ; {
		resp, err := retryRead(ctx, func() (*berthv1.ListSlurmJobsResponse, error) { return api.Slurm.ListSlurmJobs(ctx, q) })
		if err != nil {
			return nil, "", err
		}
		if jobs, q.PageToken = append(jobs, resp.GetJobs()...), resp.GetNextPageToken(); q.GetPageToken() == "" {
			return jobs, resp.GetUser(), nil
		}
	}
}

// retryRead repeats a call without effects while no server is available, for up to serverTimeout.
func retryRead[R any](ctx context.Context, call func() (R, error)) (R, error) {
	for end := time.Now().Add(serverTimeout); ; {
		resp, err := call()
		if !problem.Is(err, problem.Unavailable) || time.Now().After(end) || delay.Sleep(ctx, serverRetry) != nil {
			return resp, err
		}
	}
}

// interruptible returns a context that the signals which end a session cancel.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
}
