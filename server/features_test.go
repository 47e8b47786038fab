package server

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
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

func serverAt(id string, s consensus.State, level uint32) consensus.Member {
	return consensus.Member{ID: id, State: s, FeatureLevel: level}
}

var (
	current1      = serverAt("s1", consensus.Alive, berthv1.FeatureLevel())
	current2      = serverAt("s2", consensus.Alive, berthv1.FeatureLevel())
	newestFeature = berthv1.Requirement{Level: berthv1.FeatureLevel(), Feature: "a field"}
	ordinaryEntry = &berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{}}}
)

func TestNewestLevelNeedsEveryServer(t *testing.T) {
	upgraded := newGate(t, twoPeers{current1, current2, {ID: "removed", State: consensus.Dead}})
	if !upgraded.awaitMinimum(t.Context()) || upgraded.store.FeatureLevel() != berthv1.FeatureLevel() {
		t.Fatalf("with all servers upgraded, the level is %d", upgraded.store.FeatureLevel())
	}
	upgraded.servers = twoPeers{current1}
	if err := upgraded.checkRequest(newestFeature); err != nil {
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
		{twoPeers{current1, serverAt("s2", consensus.Alive, state.MinFeatureLevel)}, "s2 supports level 4"},
		{twoPeers{current1, current2, serverAt("joining", consensus.Alive, 0)}, "joining supports level 1"},
		{twoPeers{current1, serverAt("s2", consensus.Dead, berthv1.FeatureLevel())}, "s2 is unreachable"},
		{twoPeers{current1, serverAt("s2", consensus.Dead, 3)}, "s2 is unreachable"},
		{twoPeers{current1}, "s2 is unreachable"},
	} {
		// The state is at level 1, as after the restore of the first release's snapshot.
		g := newGate(t, c.servers)
		if err := g.checkEntry(t.Context(), ordinaryEntry); err != nil || g.store.FeatureLevel() != state.MinFeatureLevel {
			t.Errorf("%s: ordinary entry: %v at level %d", c.want, err, g.store.FeatureLevel())
		}
		refusals := []error{g.checkSnapshot(restored)}
		if strings.Contains(c.want, "supports") {
			refusals = append(refusals, g.checkRequest(newestFeature))
		}
		for _, err := range refusals {
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		}
	}
}

func TestNothingIsWrittenWhileAnOlderPeerRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, twoPeers{current1, serverAt("s2", consensus.Alive, 3)})
		for _, err := range []error{g.checkEntry(t.Context(), ordinaryEntry), g.checkRequest(berthv1.Requirement{})} {
			if p := problem.From(err); err == nil || !strings.Contains(p.Reason, "s2 supports level 3") || !strings.Contains(p.Remedy, "stop all servers") {
				t.Errorf("got %v, want an error that names s2 and the fix", err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if g.awaitMinimum(ctx) || g.store.Revision() != 0 {
			t.Errorf("the leader has started, or has written revision %d", g.store.Revision())
		}
	})
}

func TestFeatureGateReportsRefusal(t *testing.T) {
	level, refusal := berthv1.FeatureLevel(), errors.New("refused")
	g := newGate(t, twoPeers{{ID: "s1", State: consensus.Alive, FeatureLevel: level}, {ID: "s2", State: consensus.Alive, FeatureLevel: level}})
	g.propose = func(context.Context, *berthv1.LogEntry) (fsm.Result, error) { return fsm.Result{Err: refusal}, nil }
	if err := g.raise(t.Context()); !errors.Is(err, refusal) {
		t.Errorf("got %v, want the FSM's refusal", err)
	}
}
