package consensus_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/server/internal/core/consensus"
)

func TestPermutedAddressesConverge(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		ids := []string{"a", "b", "c", "d", "e"}
		random := rand.New(rand.NewPCG(1, 1))
		for range 8 {
			addresses := map[string]string{}
			for i, host := range random.Perm(len(ids) + 1)[1:] {
				address := fmt.Sprintf("host%d:7462", host)
				addresses[ids[i]] = address
				c.start(ids[i], 5, ids, func(conf *consensus.Config) { conf.Transport = c.net.Transport(conf.ID, raft.ServerAddress(address)) })
			}
			l := c.leader(ids...)
			c.wait("updated addresses", func() bool {
				peers, _ := l.Peers()
				return voters(l) == "a b c d e" && !slices.ContainsFunc(peers, func(p consensus.Peer) bool { return p.Address != addresses[p.ID] })
			})
			c.propose(l, "x")
			c.agree(l.fsm.all(), ids...)
			c.stop(ids...)
		}
	})
}

// Restarting the servers makes gossip forget the other side, as memberlist does after 30 s.
func TestGossipHealsAfterLongPartition(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		ids := []string{"a", "b", "c", "d", "e"}
		for _, id := range ids {
			c.start(id, 5, []string{"a"}, func(conf *consensus.Config) { conf.Timing.DeadGrace = 2 * time.Second })
		}
		c.propose(c.leader(ids...), "x")
		c.agree([]string{"x"}, ids...)
		c.net.Partition(ids[3:])
		c.wait("removal of the minority", func() bool { return voters(c.servers["a"]) == "a b c" })
		c.stop(ids...)
		for _, id := range ids {
			c.start(id, 5, nil)
		}
		c.propose(c.leader(ids[:3]...), "y")
		c.net.Partition()
		c.agree([]string{"x", "y"}, ids...)
		c.wait("five voters", func() bool { return voters(c.servers["a"]) == "a b c d e" })
	})
}

// tapped calls after for every AppendEntries request before it returns the response.
type tapped struct {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
	after func(req raft.AppendEntriesRequest, resend func())
}

func (t tapped) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err, saved := t.Transport.AppendEntries(id, to, req, resp), *req
	t.after(saved, func() { _ = t.Transport.AppendEntries(id, to, &saved, &raft.AppendEntriesResponse{}) })
	return err
}

// threeTapped starts a, b and c with tapped transports and returns the leader.
func (c *cluster) threeTapped(after func(raft.AppendEntriesRequest, func())) *server {
	for _, id := range []string{"a", "b", "c"} {
		c.start(id, 3, []string{"a", "b", "c"}, func(conf *consensus.Config) {
			inner := c.net.Transport(id, raft.ServerAddress(id+":7462"))
			conf.Transport = tapped{inner, inner.(raft.WithPreVote), inner.(raft.WithClose), after}
		})
	}
	return c.leader("a", "b", "c")
}

func TestVerifyLeaderIgnoresEarlierHeartbeats(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		hold, release := make(chan struct{}), make(chan struct{})
		l := c.threeTapped(func(raft.AppendEntriesRequest, func()) {
			select {
			case <-hold:
				<-release
			default:
			}
		})
		if err := l.VerifyLeader(t.Context()); err != nil {
			t.Fatal(err)
		}
		close(hold)
		time.Sleep(150 * time.Millisecond) // a heartbeat response from each follower is in flight
		c.net.Partition([]string{l.id})
		time.AfterFunc(time.Millisecond, func() { close(release) })
		if l.VerifyLeader(t.Context()) == nil {
			t.Error("a partitioned leader was verified")
		}
	})
}

// A deposed leader holds uncommitted entries at the indexes that its successor's nudges announce.
func TestReplayedNudgesCommitNothingElse(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		var mu sync.Mutex
		var nudges []func()
		l := c.threeTapped(func(req raft.AppendEntriesRequest, resend func()) {
			if len(req.Entries) == 0 && req.PrevLogEntry > 0 && req.PrevLogEntry == req.LeaderCommitIndex {
				mu.Lock()
				defer mu.Unlock()
				nudges = append(nudges, resend)
			}
		})
		var want []string
		for round := range 5 {
			c.net.Partition([]string{l.id})
			for range 8 {
				l.ProposeAsync(t.Context(), []byte("uncommitted"))
			}
			l = c.leader(others(l.id, "a", "b", "c")...)
			want = append(want, fmt.Sprint(round))
			c.propose(l, want[round])
			time.Sleep(time.Second)
			c.net.Partition()
			mu.Lock()
			replay := slices.Clone(nudges)
			mu.Unlock()
			if len(replay) == 0 {
				t.Fatal("no nudge was sent")
			}
			for _, resend := range slices.Backward(replay) {
				resend()
			}
			c.agree(want, "a", "b", "c")
		}
	})
}

// monotonic makes Raft delete the log after installing a snapshot, as it does with raft-wal.
type monotonic struct{ raft.LogStore }

func (monotonic) IsMonotonic() bool { return true }

func TestSnapshotShorterThanFollowersLog(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		ids := []string{"a", "b", "c"}
		for _, id := range ids {
			c.start(id, 3, ids, func(conf *consensus.Config) { conf.Stores.Log = monotonic{conf.Stores.Log} })
		}
		deposed := c.leader(ids...)
		c.propose(deposed, "x")
		var file bytes.Buffer
		if _, err := deposed.SaveSnapshot(t.Context(), &file); err != nil {
			t.Fatal(err)
		}
		c.net.Partition([]string{deposed.id})
		for range 50 {
			deposed.ProposeAsync(t.Context(), []byte("uncommitted"))
		}
		l := c.leader(others(deposed.id, ids...)...)
		if _, err := l.RestoreSnapshot(t.Context(), &file); err != nil {
			t.Fatal(err)
		}
		time.Sleep(70 * time.Second) // requests from before the restore, which would truncate the log, expire
		c.net.Partition()
		c.propose(l, "y")
		c.agree([]string{"x", "y"}, ids...)
		c.propose(l, "z")
		c.agree([]string{"x", "y", "z"}, ids...)
	})
}
