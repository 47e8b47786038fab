package remediation

import (
	"context"
	"strings"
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
			alive := !h.serverDown && !h.dead && h.booting == 0
			p := &berthv1.RaftPeer{Name: h.name, Voter: true, Alive: alive, Unresponsive: !alive, LastContact: durationpb.New(0)}
			if h.serverDown { // long enough to be removed
				r.Absent = append(r.Absent, p)
			} else {
				r.Peers = append(r.Peers, p)
			}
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
			"[[] [] the quorum needs the server on n0 while server n2 is unavailable; start or replace it, or run berth server forget n2]")

		// Both hosts are drained, and become due in the same round.
		f.set(2, func(h *host) { h.serverDown = false })
		f.pass(bootTime / 2)
		f.equal([]any{f.hosts[0].actions, f.hosts[1].actions}, "[[reboot] []]")
		f.pass(2 * bootTime)
		f.equal([]any{f.hosts[0].actions, f.hosts[1].actions}, "[[reboot] [reboot]]")
	})
}

// A request fails while all servers are up, and could be repeated after one of them has died.
func TestRetriesKeepTheQuorum(t *testing.T) {
	for _, action := range []string{restart, reboot, powerCycle} {
		step := `action: "` + action + `" timeout {seconds: 60}`
		if action == restart {
			step += ` component: "disks"`
		}
		inFleet(t, 7, `after {seconds: 5} rules {conditions: "disk-broken" steps {`+step+`} steps {action: "quarantine"}}`, func(f *fleet) {
			for i := range 3 {
				f.set(i, func(h *host) { h.server, h.unreachable = true, true })
			}
			f.set(0, broken(action))
			f.pass(30)
			f.equal(lastStep(f.incident(1)).GetStep().GetAction(), action)

			f.set(2, func(h *host) { h.serverDown = true })
			f.set(0, func(h *host) { h.unreachable = false })
			f.pass(100) // longer than the step's timeout
			f.elect()
			f.pass(20)
			f.equal([]any{f.hosts[0].actions, strings.HasSuffix(f.incident(1).GetReason(), "berth server forget n2")}, "[[] true]")

			f.set(2, func(h *host) { h.serverDown = false })
			f.pass(2 * bootTime)
			f.equal([]any{f.hosts[0].actions, lastStep(f.incident(1)).GetError(), f.incident(1).GetReason()}, "[["+action+"]  ]")
		})
	}
}

func (f *fleet) hostRisk(_ context.Context, n *berthv1.Node) string {
	f.hostsMu.Lock()
	defer f.hostsMu.Unlock()
	for _, h := range f.hosts {
		if h.name == n.GetName() && h.needed {
			return "Ceph needs the host"
		}
	}
	return ""
}

func TestStepsWaitForTheStorage(t *testing.T) {
	for _, action := range []string{reboot, powerCycle} {
		inFleet(t, 7, `after {seconds: 5} rules {conditions: "disk-broken" steps {action: "`+action+`" timeout {seconds: 60}} steps {action: "quarantine"}}`, func(f *fleet) {
			f.set(0, func(h *host) { h.needed = true })
			f.set(0, broken(action))
			f.pass(100) // longer than the step's timeout
			f.elect()
			f.pass(100)
			f.equal([]any{f.hosts[0].actions, f.incident(1).GetReason()}, "[[] Ceph needs the host]")

			f.set(0, func(h *host) { h.needed = false })
			f.pass(2 * bootTime)
			f.equal([]any{f.hosts[0].actions, lastStep(f.incident(1)).GetError(), f.incident(1).GetReason()}, "[["+action+"]  ]")
		})
	}
}

// Ceph cannot spare the first host until the second has been repaired.
func TestAWaitForTheStorageBlocksNoOtherRepair(t *testing.T) {
	policy := `after {seconds: 5} rules {conditions: ["disk-broken", "node-silent"] steps {action: "power-cycle" timeout {seconds: 60}}}`
	for name, fault := range map[string]func(*host){"dead": func(h *host) { h.dead = true }, "faulty": broken(powerCycle)} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 7, policy, func(f *fleet) {
				for i := range 3 {
					f.set(i, func(h *host) { h.server, h.needed = true, i == 0 })
				}
				f.set(0, broken(powerCycle))
				f.pass(30)
				f.set(1, fault)
				f.pass(40 + bootTime)
				f.equal([]any{f.hosts[0].actions, f.hosts[1].actions}, "[[] [power-cycle]]")

				f.set(0, func(h *host) { h.needed = false })
				f.pass(30)
				f.equal([]any{f.hosts[0].actions, f.incident(1).GetReason()}, "[[] max_nodes = 1 is reached]")
				f.pass(400)
				f.equal([]any{f.hosts[0].actions, f.inService(f.hosts[0]), f.inService(f.hosts[1])}, "[[power-cycle] true true]")
			})
		})
	}
}
