package remediation

import (
	"context"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// raft reports the servers on the hosts.
func (f *fleet) raft(context.Context) (*berthv1.GetRaftResponse, error) {
	f.hostsMu.Lock()
	defer f.hostsMu.Unlock()
	r := &berthv1.GetRaftResponse{}
	for _, h := range f.hosts {
		if h.server {
			r.Peers = append(r.Peers, &berthv1.RaftPeer{Name: h.name, Voter: true, Alive: !h.serverDown && !h.dead && h.booting == 0, LastContact: durationpb.New(0)})
		}
	}
	return r, nil
}

func TestRebootsKeepTheQuorum(t *testing.T) {
	policy := `max_nodes: 3 max_faulty_percent: 100 after {seconds: 5} rules {conditions: "disk-broken" steps {action: "reboot"}}`
	inFleet(t, 7, policy, func(f *fleet) {
		for i := range 3 {
			f.set(i, func(h *host) { h.server, h.serverDown = true, i == 2 })
		}
		f.set(0, broken(reboot))
		f.set(1, broken(reboot))
		f.pass(120)
		f.equal([]any{f.hosts[0].actions, f.hosts[1].actions, f.incident(1).GetReason()},
			"[[] [] the quorum needs the server on n0 while server n2 is unavailable]")

		// Both hosts are drained, and become due in the same round.
		f.set(2, func(h *host) { h.serverDown = false })
		f.pass(bootTime / 2)
		f.equal([]any{f.hosts[0].actions, f.hosts[1].actions}, "[[reboot] []]")
		f.pass(2 * bootTime)
		f.equal([]any{f.hosts[0].actions, f.hosts[1].actions}, "[[reboot] [reboot]]")
	})
}
