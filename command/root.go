package command

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/declare"
	"github.com/berthd/berth/command/fleet/capacity"
	"github.com/berthd/berth/command/fleet/cluster"
	"github.com/berthd/berth/command/fleet/node"
	"github.com/berthd/berth/command/fleet/operator"
	"github.com/berthd/berth/command/health"
	"github.com/berthd/berth/command/history"
	"github.com/berthd/berth/command/image"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/metal"
	"github.com/berthd/berth/command/network"
	"github.com/berthd/berth/command/packs"
	"github.com/berthd/berth/command/security"
	"github.com/berthd/berth/command/security/access"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/storage/backup"
	"github.com/berthd/berth/command/storage/ceph"
	"github.com/berthd/berth/command/storage/replication"
	"github.com/berthd/berth/command/traffic"
	"github.com/berthd/berth/command/traffic/peer"
	"github.com/berthd/berth/command/vm"
	"github.com/berthd/berth/command/workload/alloc"
	"github.com/berthd/berth/command/workload/interactive"
	"github.com/berthd/berth/command/workload/job"
	"github.com/berthd/berth/command/workload/queue"
	"github.com/berthd/berth/command/workload/slurm"
	"github.com/berthd/berth/command/workload/timeshare"
	"github.com/berthd/berth/internal/lib/program"
)

// topLevel is a top-level command that has not been built.
type topLevel struct {
	name  string
	build func(*cli.App) *cobra.Command
}

// section is a heading of the top-level help and its commands.
type section struct {
	title    string
	commands []topLevel
}

// sections lists all top-level commands by purpose.
var sections = []section{
	{"Common commands", []topLevel{
		{"run", runCommand},
		{"status", job.StatusCommand},
		{"ps", job.PsCommand},
		{"top", job.TopCommand},
		{"logs", job.LogsCommand},
		{"exec", job.ExecCommand},
		{"ssh", alloc.SSHCommand},
		{"port-forward", alloc.PortForwardCommand},
		{"restart", job.RestartCommand},
		{"stop", job.StopCommand},
		{"explain", queue.ExplainCommand},
	}},
	{"Interactive work", []topLevel{
		{"shell", interactive.ShellCommand},
		{"session", interactive.SessionCommands},
		{"cp", alloc.CopyCommand},
		{"debug", alloc.DebugCommand},
	}},
	{"Declared configuration", []topLevel{
		{"apply", declare.ApplyCommand},
		{"get", declare.GetCommand},
		{"describe", declare.DescribeCommand},
		{"delete", declare.DeleteCommand},
		{"pack", packs.Commands},
	}},
	{"Workloads", []topLevel{
		{"vm", vm.Commands},
		{"job", job.Commands},
		{"alloc", alloc.Commands},
		{"deployment", job.DeploymentCommands},
		{"sidecar", job.SidecarCommands},
		{"timeshare", timeshare.Commands},
		{"service", traffic.ServiceCommands},
		{"mesh", traffic.MeshCommands},
		{"network", network.Commands},
		{"slurm", slurm.Commands},
	}},
	{"Data", []topLevel{
		{"var", security.VarCommands},
		{"certificate", traffic.CertificateCommands},
		{"volume", storage.VolumeCommands},
		{"storage", ceph.Commands},
		{"replication", replication.Commands},
		{"backup", backup.Commands},
		{"image", image.Commands},
		{"recycle", storage.RecycleCommands},
	}},
	{"Capacity and scheduling", []topLevel{
		{"capacity", capacity.Command},
		{"node", node.Commands},
		{"incident", node.IncidentCommands},
		{"machine", metal.Commands},
		{"project", security.ProjectCommands},
		{"namespace", security.NamespaceCommands},
		{"reservation", queue.ReservationCommands},
		{"queue", queue.Command},
		{"eval", queue.EvalCommands},
		{"scheduler", queue.SchedulerCommands},
	}},
	{"Monitoring", []topLevel{
		{"health", health.Command},
		{"history", history.Command},
		{"usage", history.UsageCommand},
		{"notification", health.NotificationCommands},
		{"silence", health.SilenceCommand},
	}},
	{"Access control", []topLevel{
		{"login", access.LoginCommand},
		{"logout", access.LogoutCommand},
		{"whoami", access.WhoamiCommand},
		{"account", access.AccountCommands},
		{"context", access.ContextCommands},
		{"user", access.UserCommands},
		{"token", access.TokenCommands},
		{"policy", access.PolicyCommands},
	}},
	{"Cluster administration", []topLevel{
		delegated(program.Daemon, "agent", "Run an agent, or a development cluster with -dev"),
		{"server", serverCommands},
		{"cluster", cluster.Commands},
		{"peer", peer.Commands},
		delegated(program.Daemon, "config", "Validate configuration files"),
		delegated(program.Daemon, "host", "Prepare this host to run Berth"),
		delegated(program.Daemon, "doctor", "Check this host and suggest fixes"),
		{"operator", operator.Commands},
		{"system", operator.SystemCommands},
		{"events", operator.EventsCommand},
	}},
	{"Tools", []topLevel{
		delegated(program.Tools, "sim", "Simulate and benchmark the scheduler"),
		delegated(program.Tools, "bench", "Run benchmarks on this host"),
		{"completion", (*cli.App).CompletionCommand},
		{"version", versionCommand},
	}},
}

// runOtherCommands lists the top-level commands that look up others in the tree.
var runOtherCommands = []string{"describe", "delete"}

// delegated returns a command that another program implements.
func delegated(p program.Name, name, short string) topLevel {
	return topLevel{name, func(a *cli.App) *cobra.Command { return a.Delegate(p, name, short) }}
}

func runCommand(a *cli.App) *cobra.Command { return interactive.ExtendRun(a, job.RunCommand(a)) }

// sectionsFor returns the commands that a command line can reach. Building all of them takes longer than
// a short command runs.
func sectionsFor(args []string) []section {
	if len(args) == 0 || slices.Contains(runOtherCommands, args[0]) {
		return sections
	}
	for _, s := range sections {
		if i := slices.IndexFunc(s.commands, func(c topLevel) bool { return c.name == args[0] }); i >= 0 {
			return []section{{s.title, s.commands[i : i+1]}}
		}
	}
	return sections
}

// serverCommands returns `berth server`, which runs the daemon and also has the client's subcommands.
func serverCommands(a *cli.App) *cobra.Command {
	cmd := a.Delegate(program.Daemon, "server", "Run a server, or manage the cluster's servers")
	cmd.AddCommand(cluster.MemberCommands(a)...)
	return cmd
}

// root returns the command tree, or the part of it that a command line needs.
func root(a *cli.App, args ...string) *cobra.Command {
	root := a.Group("berth", "Run containers, VMs and processes on a pool of hosts and bare-metal machines",
		"To try Berth, run `sudo berth agent -dev` in one terminal, then `berth job init` and `berth run example.hcl` in another.")
	for _, s := range sectionsFor(args) {
		root.AddGroup(&cobra.Group{ID: s.title, Title: s.title})
		for _, c := range s.commands {
			cmd := c.build(a)
			cmd.GroupID = s.title
			root.AddCommand(cmd)
		}
	}
	walk(root, func(cmd *cobra.Command) {
		spanContexts(a, cmd)
		a.AddWatchFlag(cmd)
		a.AddAllNamespacesFlag(cmd)
		a.AddFormatFlag(cmd)
		addExample(cmd)
		if cmd.Name() == "list" {
			cmd.Aliases = append(cmd.Aliases, "ls")
		}
	})

	version, dispatch := root.Flags().Bool("version", false, "print the version"), root.RunE
	root.RunE = func(cmd *cobra.Command, args []string) error {
		if *version && len(args) == 0 {
			printVersion(a, a.BuildVersion())
			return nil
		}
		return dispatch(cmd, args)
	}
	a.Flags.Register(root.PersistentFlags())
	root.CompletionOptions.DisableDefaultCmd = true
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetHelpCommand(a.HelpCommand())
	root.SetHelpFunc(a.Help)
	root.SetFlagErrorFunc(cli.FlagError)
	root.SetOut(a.Out)
	root.SetErr(a.Err)
	root.SetIn(a.In)
	return root
}

// walk calls visit for cmd and all its descendants.
func walk(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, sub := range cmd.Commands() {
		walk(sub, visit)
	}
}
