package server

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

// twoPeers is a Raft configuration of s1 and s2, and the members that gossip reports.
type twoPeers []consensus.Member

func (twoPeers) Peers() ([]consensus.Peer, error) {
	return []consensus.Peer{{ID: "s1"}, {ID: "s2"}}, nil
}
func (p twoPeers) Members() []consensus.Member { return p }

func newGate(t *testing.T, servers twoPeers) *featureGate {
	store := state.New()
	machine := fsm.New(store, func(err error) { t.Error(err) })
	return &featureGate{store: store, servers: servers, log: slog.New(slog.DiscardHandler),
		propose: func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
			data, err := fsm.Encode(e)
			return machine.Apply(&raft.Log{Index: store.Revision() + 1, Data: data}).(fsm.Result), err
		}}
}

func TestFeatureGate(t *testing.T) {
	current := func(id string, s consensus.State) consensus.Member {
		return consensus.Member{ID: id, State: s, FeatureLevel: berthv1.FeatureLevel()}
	}
	jobOfSize := func(n int) *berthv1.LogEntry {
		return fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: &berthv1.Job{Name: strings.Repeat("x", n)}}}
		})
	}
	s1, s2, gated := current("s1", consensus.Alive), current("s2", consensus.Alive), jobOfSize(fsm.MaxEntry)

	upgraded := newGate(t, twoPeers{s1, s2, {ID: "removed", State: consensus.Dead}})
	if err := upgraded.checkEntry(t.Context(), gated); err != nil {
		t.Fatalf("with all servers upgraded: %v", err)
	}
	upgraded.servers = twoPeers{s1}
	if err := upgraded.checkEntry(t.Context(), gated); err != nil {
		t.Errorf("after losing a server: %v", err)
	}
	var snapshot bytes.Buffer
	if err := upgraded.store.View().Write(&snapshot); err != nil {
		t.Fatal(err)
	}
	restored, err := state.Read(&snapshot)
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		servers twoPeers
		want    string
	}{
		{twoPeers{s1, {ID: "s2", State: consensus.Alive}}, "s2 supports level 1"},
		{twoPeers{s1, s2, {ID: "joining", State: consensus.Alive}}, "joining supports level 1"},
		{twoPeers{s1, current("s2", consensus.Dead)}, "s2 is unreachable"},
		{twoPeers{s1}, "s2 is unreachable"},
	} {
		g := newGate(t, c.servers)
		for _, err := range []error{g.checkEntry(t.Context(), gated), g.checkSnapshot(restored)} {
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		}
		if err := g.checkEntry(t.Context(), jobOfSize(1)); err != nil || g.store.FeatureLevel() != berthv1.BaseFeatureLevel {
			t.Errorf("%s: ordinary entry: %v at level %d", c.want, err, g.store.FeatureLevel())
		}
	}
}

func TestFeatureGateReportsRefusal(t *testing.T) {
	level, refusal := berthv1.FeatureLevel(), errors.New("refused")
	g := newGate(t, twoPeers{{ID: "s1", State: consensus.Alive, FeatureLevel: level}, {ID: "s2", State: consensus.Alive, FeatureLevel: level}})
	g.propose = func(context.Context, *berthv1.LogEntry) (fsm.Result, error) { return fsm.Result{Err: refusal}, nil }
	if err := g.raise(t.Context()); !errors.Is(err, refusal) {
		t.Errorf("got %v, want the FSM's refusal", err)
	}
}
