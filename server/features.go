package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

// featurePoll is how often the leader checks whether the feature level can be raised.
const featurePoll = time.Second

// minimum is the requirement of this release itself.
var minimum = berthv1.Requirement{Level: state.MinFeatureLevel, Feature: "this release"}

// featureGate prevents the use of new log entries and snapshot formats until every server can read
// them. Servers advertise their feature level by gossip. The leader records the lowest level in
// the replicated state, so enabled features stay available while a server is down.
type featureGate struct {
	store   *state.Store
	servers interface {
		Peers() ([]consensus.Peer, error)
		Members() []consensus.Member
	}
	propose func(context.Context, *berthv1.LogEntry) (fsm.Result, error)
	log     *slog.Logger
}

// awaitMinimum raises the level of a new cluster, or of an older release's data, to at least the minimum. It
// reports false if ctx is cancelled first.
func (g *featureGate) awaitMinimum(ctx context.Context) bool {
	for logged := ""; ; {
		err := g.raise(ctx)
		if g.store.FeatureLevel() >= minimum.Level {
			return true
		}
		if err != nil && ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			g.log.Error("cannot lead the cluster", "error", err)
		}
		if delay.Sleep(ctx, featurePoll) != nil {
			return false
		}
	}
}

// run raises the feature level as servers are upgraded. It runs on the leader.
func (g *featureGate) run(ctx context.Context) {
	for g.store.FeatureLevel() < berthv1.FeatureLevel() && delay.Sleep(ctx, featurePoll) == nil {
		g.tryRaise(ctx)
	}
}

func (g *featureGate) tryRaise(ctx context.Context) {
	if err := g.raise(ctx); err != nil && ctx.Err() == nil {
		g.log.Warn("cannot raise the cluster's feature level; retrying", "error", err)
	}
}

// raise records the highest feature level that every server supports. The minimum does not wait for a
// server that is down, because that server cannot return with an older release.
func (g *featureGate) raise(ctx context.Context) error {
	level := berthv1.FeatureLevel()
	for level > minimum.Level && g.checkServers(berthv1.Requirement{Level: level}) != nil {
		level--
	}
	if level <= g.store.FeatureLevel() {
		return nil
	}
	if err := g.checkMinimum(); err != nil {
		return err
	}
	err := controllers.Commit(ctx, g.propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: level}}
	})
	if err == nil {
		g.log.Info("raised the cluster's feature level", "feature_level", level)
	}
	return err
}

// checkMinimum returns an error if a live Raft peer is older than the last release. Raising the level would stop it.
func (g *featureGate) checkMinimum() error {
	peers, _ := g.servers.Peers() // without Raft, nothing can be written either
	blockers := outdated(slices.DeleteFunc(slices.Clone(g.servers.Members()), func(m consensus.Member) bool {
		return !slices.ContainsFunc(peers, func(p consensus.Peer) bool { return p.ID == m.ID })
	}), minimum.Level)
	if len(blockers) == 0 {
		return nil
	}
	return problem.New(problem.Unsupported, "", "this release cannot run with servers below feature level %d, but %s", minimum.Level, strings.Join(blockers, ", ")).
		WithRemedy("stop all servers and agents, upgrade them, and start them again; their tasks keep running")
}

// checkEntry returns an error unless the cluster's feature level allows the entry. Every entry needs the
// minimum, also while an older release's snapshot is being restored.
func (g *featureGate) checkEntry(ctx context.Context, entry *berthv1.LogEntry) error {
	if g.store.FeatureLevel() >= berthv1.FeatureLevel() || entry.GetFeatureLevelRaised() != nil {
		return nil
	}
	need := berthv1.RequirementOf(entry)
	if need.Level < minimum.Level {
		need = minimum
	}
	if need.Level <= g.store.FeatureLevel() {
		return nil
	}
	if err := g.raise(ctx); err != nil || need.Level <= g.store.FeatureLevel() {
		return err
	}
	return cmp.Or(g.checkServers(need),
		error(problem.New(problem.Unavailable, "", "feature level %d is being enabled", need.Level).WithRemedy("try again")))
}

// checkRequest refuses a request early if a server is known to be too old for it. Followers call
// it too, because an older leader would ignore the fields that it does not know.
func (g *featureGate) checkRequest(need berthv1.Requirement) error {
	level := g.store.FeatureLevel()
	if level < minimum.Level {
		if err := g.checkMinimum(); err != nil {
			return err
		}
	}
	if need.Level <= level {
		return nil
	}
	return notEnabled(need, outdated(g.servers.Members(), need.Level))
}

// checkSnapshot returns an error unless every server can restore the snapshot.
func (g *featureGate) checkSnapshot(restored *state.Store) error {
	if restored.FeatureLevel() <= max(g.store.FeatureLevel(), minimum.Level) {
		return nil
	}
	return g.checkServers(berthv1.Requirement{Level: restored.FeatureLevel(), Feature: "the snapshot"})
}

// checkServers returns an error unless every server is known to meet the requirement. A peer that
// is down fails the check, because it may come back with any version.
func (g *featureGate) checkServers(need berthv1.Requirement) error {
	peers, err := g.servers.Peers()
	if err != nil {
		return err
	}
	members := g.servers.Members()
	blockers := outdated(members, need.Level)
	for _, p := range peers {
		if !slices.ContainsFunc(members, func(m consensus.Member) bool { return m.ID == p.ID && m.State == consensus.Alive }) {
			blockers = append(blockers, cmp.Or(p.Name, p.ID)+" is unreachable")
		}
	}
	return notEnabled(need, blockers)
}

// outdated describes the live servers below a feature level.
func outdated(members []consensus.Member, level uint32) (blockers []string) {
	for _, m := range members {
		if supported := max(m.FeatureLevel, berthv1.BaseFeatureLevel); m.State == consensus.Alive && supported < level {
			blockers = append(blockers, fmt.Sprintf("%s supports level %d", cmp.Or(m.Name, m.ID), supported))
		}
	}
	return blockers
}

func notEnabled(need berthv1.Requirement, blockers []string) error {
	if len(blockers) == 0 {
		return nil
	}
	return problem.New(problem.Unsupported, "", "%s needs feature level %d on every server, but %s", need.Feature, need.Level, strings.Join(blockers, ", ")).
		WithRemedy("upgrade or remove these servers, then try again")
}
