package command

import (
	"github.com/spf13/cobra"

	"github.com/berthd/berth/command/fleet/cluster"
	"github.com/berthd/berth/command/fleet/hostsetup"
	"github.com/berthd/berth/command/fleet/node"
	"github.com/berthd/berth/command/fleet/operator"
	"github.com/berthd/berth/command/health"
	"github.com/berthd/berth/command/history"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/metal"
	"github.com/berthd/berth/command/network"
	"github.com/berthd/berth/command/packs"
	"github.com/berthd/berth/command/security/access"
	"github.com/berthd/berth/command/storage/ceph"
	"github.com/berthd/berth/command/storage/replication"
	"github.com/berthd/berth/command/traffic/peer"
	"github.com/berthd/berth/command/workload/interactive"
	"github.com/berthd/berth/command/workload/slurm"
)

// section is a heading of the top-level help and its commands.
type section struct {
	title    string
	commands []*cobra.Command
}

// sections lists all top-level commands by purpose.
func (a *app) sections() []section {
	list := func(commands ...*cobra.Command) []*cobra.Command { return commands }
	return []section{
		{"Common commands", list(interactive.ExtendRun(a.App, a.jobRun()), a.statusCommand(), a.psCommand(), a.topCommand(), a.jobLogs(), a.jobExec(), a.sshCommand(), a.portForwardCommand(), a.jobRestart(), a.jobStop(), a.explainCommand())},
		{"Interactive work", list(interactive.ShellCommand(a.App), interactive.SessionCommands(a.App), a.copyCommand(), a.debugCommand())},
		{"Declared configuration", list(a.applyCommand(), a.getCommand(), a.describeCommand(), a.deleteCommand(), packs.Commands(a.App))},
		{"Workloads", list(a.vmCommands(), a.jobCommands(), a.allocCommands(), a.deploymentCommands(), a.sidecarCommands(), a.serviceCommands(), a.meshCommands(), network.Commands(a.App), slurm.Commands(a.App))},
		{"Data", list(a.varCommands(), a.certificateCommands(), a.volumeCommands(), ceph.Commands(a.App), replication.Commands(a.App), a.backupCommands(), a.imageCommands(), a.recycleCommands())},
		{"Capacity and scheduling", list(node.Commands(a.App), node.IncidentCommands(a.App), metal.Commands(a.App), a.projectCommands(), a.namespaceCommands(), a.reservationCommands(), a.queueCommand(), a.evalCommands(), a.schedulerCommands())},
		{"Monitoring", list(health.Command(a.App), history.Command(a.App), history.UsageCommand(a.App), health.NotificationCommands(a.App), health.SilenceCommand(a.App))},
		{"Access control", list(access.LoginCommand(a.App), access.LogoutCommand(a.App), access.WhoamiCommand(a.App), access.AccountCommands(a.App), access.ContextCommands(a.App), access.UserCommands(a.App), access.TokenCommands(a.App), access.PolicyCommands(a.App))},
		{"Cluster administration", list(a.agentCommand(), a.serverCommands(), cluster.Commands(a.App), peer.Commands(a.App), a.configCommands(), hostsetup.Commands(a.App), a.doctorCommand(),
			operator.Commands(a.App), operator.SystemCommands(a.App), operator.EventsCommand(a.App))},
		{"Tools", list(a.simCommands(), a.benchCommands(), a.CompletionCommand(), a.versionCommand())},
	}
}

// root returns the command tree.
func (a *app) root() *cobra.Command {
	root := a.Group("berth", "Run containers, VMs and processes on a pool of hosts and bare-metal machines",
		"To try Berth, run `sudo berth agent -dev` in one terminal, then `berth job init` and `berth run example.hcl` in another.")
	for _, s := range a.sections() {
		root.AddGroup(&cobra.Group{ID: s.title, Title: s.title})
		for _, cmd := range s.commands {
			cmd.GroupID = s.title
			root.AddCommand(cmd)
		}
	}
	walk(root, func(cmd *cobra.Command) {
		a.spanContexts(cmd)
		a.AddWatchFlag(cmd)
		a.AddAllNamespacesFlag(cmd)
		a.AddFormatFlag(cmd)
		addExample(cmd)
		keepReleased(cmd)
		if cmd.Name() == "list" {
			cmd.Aliases = append(cmd.Aliases, "ls")
		}
	})

	version, dispatch := root.Flags().Bool("version", false, "print the version"), root.RunE
	root.RunE = func(cmd *cobra.Command, args []string) error {
		if *version && len(args) == 0 {
			a.printVersion(buildVersion())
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
