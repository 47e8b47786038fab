package consensus

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
)

// Bootstrap protocol. When a new server sees BootstrapExpect new servers, it selects those with
// the lowest IDs as the initial peer set, and announces this set through gossip as its promise. It
// never promises another set while it runs. When all members of a set have promised it, the member
// with the lowest ID bootstraps Raft, and the others receive the configuration from that member.
// Because each server promises only one set, two overlapping sets cannot both be promised by all
// their members.

// bootstrapDecision is a new server's bootstrap decision.
type bootstrapDecision struct {
	// members are the initial servers in ID order. If it is empty, the server must wait.
	members []Member
	// digest identifies the set.
	digest string
	// start is set if this server must bootstrap the cluster.
	start bool
	// wait is a human-readable reason for waiting.
	wait string
}

// decideBootstrap chooses the initial peer set. members includes self.
func decideBootstrap(self Member, members []Member) bootstrapDecision {
	if self.Expect == 0 {
		return bootstrapDecision{wait: "waiting to be added to a cluster: bootstrap_expect is 0"}
	}
	var fresh []Member
	for _, m := range members {
		switch {
		case m.State != Alive || m.Cluster != self.Cluster || m.Leaving:
		case m.Formed:
			return bootstrapDecision{wait: fmt.Sprintf("waiting to be added to the cluster that %s is in", displayName(m))}
		case m.Expect == self.Expect:
			fresh = append(fresh, m)
		case m.Expect != 0:
			return bootstrapDecision{wait: fmt.Sprintf("%s has bootstrap_expect %d and this server %d; they must be the same", displayName(m), m.Expect, self.Expect)}
		}
	}
	if len(fresh) < self.Expect {
		return bootstrapDecision{wait: fmt.Sprintf("waiting for %d servers; found %d", self.Expect, len(fresh))}
	}
	slices.SortFunc(fresh, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	d := bootstrapDecision{members: fresh[:self.Expect]}
	h := sha256.New()
	for _, m := range d.members {
		fmt.Fprintf(h, "%s\n", m.ID)
	}
	d.digest = hex.EncodeToString(h.Sum(nil)[:8])
	if !slices.ContainsFunc(d.members, func(m Member) bool { return m.ID == self.ID }) {
		return bootstrapDecision{wait: fmt.Sprintf("waiting to be added: %d other servers are about to start the cluster", self.Expect)}
	}
	for _, m := range d.members {
		promise := m.Promise
		if m.ID == self.ID {
			promise = self.Promise
		}
		switch promise {
		case d.digest:
		case "":
			d.wait = fmt.Sprintf("waiting for %s to agree on the %d initial servers", displayName(m), self.Expect)
		default:
			d.wait = fmt.Sprintf("%s agreed to a different set of initial servers; restart that server", displayName(m))
		}
	}
	d.start = d.wait == "" && d.members[0].ID == self.ID
	return d
}

// checkBootstrap refuses a new server that would bootstrap its own cluster although it is
// configured to join one. It turns a former member that has lost its state into a joining server.
func (c *Consensus) checkBootstrap() error {
	has, err := raft.HasExistingState(c.stores.Log, c.stores.Stable, c.stores.Snapshots)
	if err != nil {
		return storeProblem(c.stores.dir, "", err)
	}
	if has {
		return nil
	}
	if err := c.prepareRejoin(); err != nil {
		return err
	}
	if c.conf.BootstrapExpect == 1 && len(c.conf.Join) > 0 {
		return problem.New(problem.Invalid, "bootstrap_expect", "a value of 1 bootstraps a new cluster, but servers to join are configured").
			WithRemedy("omit bootstrap_expect, or set it to 0, on a server that joins others")
	}
	return nil
}

// bootstrap performs this server's part of the bootstrap, and returns why it is waiting.
func (c *Consensus) bootstrap(r *running) string {
	r.mu.Lock()
	self := r.self
	r.mu.Unlock()
	d := decideBootstrap(self, r.gossip.Members())
	if len(d.members) == 0 {
		return d.wait
	}
	if self.Promise == "" {
		c.advertise(r, func(m *Member) { m.Promise = d.digest })
		self.Promise = d.digest
		d = decideBootstrap(self, r.gossip.Members())
	}
	if !d.start {
		return d.wait
	}
	var conf raft.Configuration
	for _, m := range d.members {
		conf.Servers = append(conf.Servers, raft.Server{ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.RaftAddress)})
	}
	c.adopt(r, newID())
	if err := r.raft.BootstrapCluster(conf).Error(); err != nil {
		return "starting the cluster: " + err.Error()
	}
	c.logger.Info("cluster started", "servers", len(conf.Servers))
	return ""
}
