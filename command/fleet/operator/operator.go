package operator

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/program"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Commands returns `berth operator`.
func Commands(core *cli.App) *cobra.Command {
	a := &app{core}
	return a.Group("operator", "Administer Raft, snapshots, keys and scheduler settings", "",
		a.Group("raft", "Manage the Raft configuration", "", a.raftList(),
			a.Delegate(program.Daemon, "operator raft recover", "Recover a cluster from one surviving server's data directory"),
			a.raftTransfer()),
		a.Group("snapshot", "Manage snapshots of the cluster state, and backups of the whole cluster", "", a.snapshotSave(), a.snapshotBackUp(), a.snapshotList(), a.snapshotPassphrase(), a.snapshotRestore(),
			a.snapshotCredentials(), a.snapshotConfirm(),
			a.Delegate(program.Daemon, "operator snapshot inspect", "Verify a snapshot or a cluster backup, and summarize its content")),
		a.Group("scheduler", "Show or change the scheduler settings", "", a.schedulerGet(), a.schedulerSet()),
		a.keyringCommands(),
		a.operatorRebalance(),
		a.Group("upgrade", "Prepare an upgrade of the cluster", "", a.upgradeCheck()),
		a.debugBundle(),
	)
}

func (a *app) raftList() *cobra.Command {
	return cli.Query(a.App, "list", "List the Raft peers and their replication lag", "A server is reachable if it is alive in gossip and answers the leader over Raft. LAG is the number of log entries that it lacks.", func(ctx context.Context, c *client.Client, _ []string) (*berthv1.GetRaftResponse, error) {
		return c.Operator.GetRaft(ctx, &berthv1.GetRaftRequest{})
	}, func(r *berthv1.GetRaftResponse) {
		cli.Table[*berthv1.RaftPeer]{
			Columns: []ui.Column{{Title: "SERVER"}, {Title: "NAME", Shrink: 8}, {Title: "ADDRESS", Drop: 2}, {Title: "ROLE"}, {Title: "REACHABLE"}, {Title: "LAG", Right: true, Drop: 1}},
			Row: func(p *berthv1.RaftPeer) []any {
				role, reachable := ui.Cell{Text: "follower"}, ui.Cell{Text: "yes", Style: ui.Good}
				if !p.GetVoter() {
					role = ui.Cell{Text: "non-voter"}
				}
				if p.GetLeader() {
					role = ui.Cell{Text: "leader", Style: ui.Bold}
				}
				if !p.GetAlive() || p.GetUnresponsive() {
					reachable = ui.Cell{Text: "no", Style: ui.Bad}
				}
				var lag any = p.GetBehind()
				if p.GetUnresponsive() {
					lag = "unknown"
				}
				return []any{ui.ShortID(p.GetId()), p.GetName(), p.GetAddress(), role, reachable, lag}
			},
		}.Print(a.App, r.GetPeers())
		a.Printf("term %d, committed %d, applied %d\n", r.GetTerm(), r.GetCommitted(), r.GetApplied())
		for _, p := range r.GetPeers() {
			if p.GetAlive() && p.GetUnresponsive() {
				a.Note("Warning: %s is alive in gossip, but does not answer over Raft at %s. Restarting another server may stop all writes.", p.GetName(), p.GetAddress())
			}
		}
		for _, p := range r.GetAbsent() {
			a.Note("Warning: server %s was removed while it was dead, and is not a voter again yet. Automation counts it as unavailable. Start or replace it, or run: berth server forget %[1]s", cmp.Or(p.GetName(), p.GetId()))
		}
	})
}

// findPeer finds a server by its ID, name, address or a unique ID prefix.
func findPeer(peers []*berthv1.RaftPeer, name string) (*berthv1.RaftPeer, error) {
	var found []*berthv1.RaftPeer
	for _, p := range peers {
		if p.GetId() == name || p.GetName() == name || p.GetAddress() == name {
			return p, nil
		}
		if name != "" && len(p.GetId()) > len(name) && p.GetId()[:len(name)] == name {
			found = append(found, p)
		}
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return nil, problem.New(problem.NotFound, name, "no Raft peer has this ID or name").
			WithRemedy("list the peers with: berth operator raft list; for a dead server that is not listed, use: berth server forget")
	}
	return nil, problem.New(problem.Invalid, name, "the prefix matches %d servers", len(found)).WithRemedy("use a longer prefix")
}

func (a *app) raftTransfer() *cobra.Command {
	cmd := a.Remote("transfer [SERVER]", "Transfer leadership to another server", "SERVER defaults to the most up-to-date follower.",
		func(ctx context.Context, c *client.Client, args []string) error {
			req := &berthv1.TransferLeadershipRequest{}
			to := "another server"
			if len(args) > 0 {
				r, err := c.Operator.GetRaft(ctx, &berthv1.GetRaftRequest{})
				if err != nil {
					return err
				}
				p, err := findPeer(r.GetPeers(), args[0])
				if err != nil {
					return err
				}
				req.ServerId, to = p.GetId(), cmp.Or(p.GetName(), p.GetId())
			}
			if _, err := c.Operator.TransferLeadership(ctx, req); err != nil {
				return err
			}
			a.Printf("Transferred leadership to %s.\n", to)
			return nil
		})
	cmd.ValidArgsFunction = a.CompletePeers
	return cmd
}

func (a *app) schedulerGet() *cobra.Command {
	return cli.Query(a.App, "get", "Show the scheduler settings", "", func(ctx context.Context, c *client.Client, _ []string) (*berthv1.SchedulerConfig, error) {
		return c.Operator.GetSchedulerConfig(ctx, &berthv1.GetSchedulerConfigRequest{})
	}, func(cfg *berthv1.SchedulerConfig) { a.printScheduler(cfg) })
}

func (a *app) printScheduler(cfg *berthv1.SchedulerConfig) {
	a.Printf("strategy    %s\n", cfg.GetStrategy())
	paused := "no"
	if cfg.GetPaused() {
		paused = a.Paint(ui.Warn, "yes") + ": no new placements; running allocations are not affected"
	}
	a.Printf("paused      %s\n", paused)
	preemption := "yes"
	if cfg.GetNoPreemption() {
		preemption = "no: higher-priority jobs do not preempt running allocations"
	}
	a.Printf("preemption  %s\n", preemption)
	fairShare := "no: jobs of equal priority start in order of arrival"
	if cfg.GetFairShare() {
		fairShare = "yes"
	}
	if halfLife := cfg.EffectiveHalfLife(); halfLife > 0 {
		fairShare += ", with the past use of namespaces and users; half-life " + halfLife.String()
	}
	a.Printf("fair share  %s\n", fairShare)
}

func (a *app) schedulerSet() *cobra.Command {
	var strategy string
	var paused, preemption, fairShare bool
	var halfLife time.Duration
	var cmd *cobra.Command
	cmd = a.Remote("set", "Change the scheduler settings", "Only the settings that you specify are changed.", func(ctx context.Context, c *client.Client, _ []string) error {
		changed := cmd.Flags().Changed
		if !changed("strategy") && !changed("paused") && !changed("preemption") && !changed("fair-share") && !changed("half-life") {
			return cli.UsageError(cmd, "specify at least one setting")
		}
		cfg, err := c.Operator.GetSchedulerConfig(ctx, &berthv1.GetSchedulerConfigRequest{})
		if err != nil {
			return err
		}
		if changed("strategy") {
			n, ok := berthv1.SchedulerConfig_Strategy_value[strategy]
			if !ok {
				return problem.New(problem.Invalid, "-strategy", "unknown strategy %q", strategy).WithRemedy("use binpack or spread")
			}
			cfg.Strategy = berthv1.SchedulerConfig_Strategy(n)
		}
		if changed("paused") {
			cfg.Paused = paused
		}
		if changed("preemption") {
			cfg.NoPreemption = !preemption
		}
		if changed("fair-share") {
			if cfg.FairShare = fairShare; !fairShare {
				cfg.HalfLife = nil
			}
		}
		if changed("half-life") {
			if cfg.HalfLife = nil; halfLife != 0 {
				cfg.HalfLife = durationpb.New(halfLife)
			}
		}
		// Compare-and-set, so that a concurrent change is not lost.
		req := &berthv1.SetSchedulerConfigRequest{Config: cfg, Check: true, CheckRevision: cfg.GetModifyRevision()}
		if cfg, err = c.Operator.SetSchedulerConfig(ctx, req); err != nil {
			return err
		}
		return a.Show(cfg, func() { a.printScheduler(cfg) })
	})
	cmd.Flags().StringVar(&strategy, "strategy", "", "placement `strategy`: binpack packs allocations onto few nodes, spread balances them across nodes")
	cmd.Flags().BoolVar(&paused, "paused", false, "pause all placement; -paused=false resumes it")
	cmd.Flags().BoolVar(&preemption, "preemption", true, "allow higher-priority jobs to preempt running allocations; -preemption=false disables this")
	cmd.Flags().BoolVar(&fairShare, "fair-share", false, "order jobs of equal priority by their namespace's share; -fair-share=false orders them by arrival")
	cmd.Flags().DurationVar(&halfLife, "half-life", 0, "with fair share, also weigh the past use of namespaces and users, which counts half after this `duration`, such as 168h; 0 turns this off")
	return a.WithOutput(cmd)
}
