package command

import (
	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/declare"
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
	"github.com/berthd/berth/internal/lib/program"
)

// section is a heading of the top-level help and its commands.
type section struct {
	title    string
	commands []*cobra.Command
}

// sections lists all top-level commands by purpose.
func sections(a *cli.App) []section {
	list := func(commands ...*cobra.Command) []*cobra.Command { return commands }
	return []section{
		{"Common commands", list(interactive.ExtendRun(a, job.RunCommand(a)), job.StatusCommand(a), job.PsCommand(a), job.TopCommand(a), job.LogsCommand(a), job.ExecCommand(a), alloc.SSHCommand(a), alloc.PortForwardCommand(a), job.RestartCommand(a), job.StopCommand(a), queue.ExplainCommand(a))},
		{"Interactive work", list(interactive.ShellCommand(a), interactive.SessionCommands(a), alloc.CopyCommand(a), alloc.DebugCommand(a))},
		{"Declared configuration", list(declare.ApplyCommand(a), declare.GetCommand(a), declare.DescribeCommand(a), declare.DeleteCommand(a), packs.Commands(a))},
		{"Workloads", list(vm.Commands(a), job.Commands(a), alloc.Commands(a), job.DeploymentCommands(a), job.SidecarCommands(a), traffic.ServiceCommands(a), traffic.MeshCommands(a), network.Commands(a), slurm.Commands(a))},
		{"Data", list(security.VarCommands(a), traffic.CertificateCommands(a), storage.VolumeCommands(a), ceph.Commands(a), replication.Commands(a), backup.Commands(a), image.Commands(a), storage.RecycleCommands(a))},
		{"Capacity and scheduling", list(node.Commands(a), node.IncidentCommands(a), metal.Commands(a), security.ProjectCommands(a), security.NamespaceCommands(a), queue.ReservationCommands(a), queue.Command(a), queue.EvalCommands(a), queue.SchedulerCommands(a))},
		{"Monitoring", list(health.Command(a), history.Command(a), history.UsageCommand(a), health.NotificationCommands(a), health.SilenceCommand(a))},
		{"Access control", list(access.LoginCommand(a), access.LogoutCommand(a), access.WhoamiCommand(a), access.AccountCommands(a), access.ContextCommands(a), access.UserCommands(a), access.TokenCommands(a), access.PolicyCommands(a))},
		{"Cluster administration", list(
			a.Delegate(program.Daemon, "agent", "Run an agent, or a development cluster with -dev"),
			serverCommands(a), cluster.Commands(a), peer.Commands(a),
			a.Delegate(program.Daemon, "config", "Validate configuration files"),
			a.Delegate(program.Daemon, "host", "Prepare this host to run Berth"),
			a.Delegate(program.Daemon, "doctor", "Check this host and suggest fixes"),
			operator.Commands(a), operator.SystemCommands(a), operator.EventsCommand(a))},
		{"Tools", list(
			a.Delegate(program.Tools, "sim", "Simulate and benchmark the scheduler"),
			a.Delegate(program.Tools, "bench", "Run benchmarks on this host"),
			a.CompletionCommand(), versionCommand(a))},
	}
}

// serverCommands returns `berth server`, which runs the daemon and also has the client's subcommands.
func serverCommands(a *cli.App) *cobra.Command {
	cmd := a.Delegate(program.Daemon, "server", "Run a server, or manage the cluster's servers")
	cmd.AddCommand(cluster.MemberCommands(a)...)
	return cmd
}

// root returns the command tree.
func root(a *cli.App) *cobra.Command {
	root := a.Group("berth", "Run containers, VMs and processes on a pool of hosts and bare-metal machines",
		"To try Berth, run `sudo berth agent -dev` in one terminal, then `berth job init` and `berth run example.hcl` in another.")
	for _, s := range sections(a) {
		root.AddGroup(&cobra.Group{ID: s.title, Title: s.title})
		for _, cmd := range s.commands {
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
