package remediation

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

func TestEscalation(t *testing.T) {
	for name, c := range map[string]struct {
		edit              func(*host)
		actions, timeline string
	}{
		"restart":     {broken(restart), "[restart]", "detected cleared restarted resolved"},
		"reboot":      {broken(reboot), "[restart reboot]", "detected restarted drained cleared rebooted resolved"},
		"reinstall":   {broken(reinstall), "[restart reboot power-cycle reinstall]", "detected restarted drained rebooted rebooted cleared reinstalled resolved"},
		"silent":      {func(h *host) { h.dead = true }, "[power-cycle]", "detected cleared rebooted resolved"},
		"hung reboot": {func(h *host) { broken(reboot)(h); h.hangs = true }, "[restart reboot power-cycle]", "detected restarted drained failed detected cleared cleared rebooted resolved"},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 3, ladder, func(f *fleet) {
				f.set(0, c.edit)
				f.pass(300)
				f.equal([]any{f.hosts[0].actions, f.timeline(1)}, "["+c.actions+" "+c.timeline+"]")
				f.equal([]any{f.inService(f.hosts[0]), f.incident(1).GetTimeToRecover() != nil, len(f.records.All(f.store.View()))}, "[true true 1]")
			})
		})
	}
}

func TestPoolAllSelectsEveryNode(t *testing.T) {
	inFleet(t, 3, `pool: "all" `+ladder, func(f *fleet) {
		f.set(0, broken(restart))
		f.pass(300)
		f.equal(f.hosts[0].actions, "[restart]")
	})
}

func TestLeaderChangesRepeatNoAction(t *testing.T) {
	inFleet(t, 3, ladder, func(f *fleet) {
		f.loseReplies = true
		f.set(0, broken(reboot))
		for range 100 {
			f.pass(3)
			f.elect()
		}
		f.equal([]any{f.hosts[0].actions, f.incident(1).GetState(), len(f.records.All(f.store.View()))}, "[[restart reboot] resolved 1]")
	})
}

func TestQuarantineLastsUntilClosed(t *testing.T) {
	inFleet(t, 3, `rules {conditions: "disk-broken" steps {action: "restart" component: "unknown"} steps {action: "quarantine"}}`, func(f *fleet) {
		f.set(0, broken(""))
		f.pass(90)
		n := f.node(f.hosts[0])
		f.equal([]any{f.timeline(1), n.GetHold().GetParked(), n.GetDrain().GetDoneTime() != nil}, "[detected skipped quarantined true true]")
		_, err := f.records.Close(t.Context(), 1, "")
		f.must(err)
		f.pass(90)
		f.equal([]any{f.inService(f.hosts[0]), len(f.records.All(f.store.View()))}, "[true 1]")

		f.set(0, broken("")) // another occurrence
		f.pass(90)
		f.set(0, healed)
		f.pass(200)
		f.equal([]any{f.incident(2).GetState(), f.inService(f.hosts[0])}, "[quarantined false]")
	})
}

func TestWithoutPolicyOnlyRecords(t *testing.T) {
	inFleet(t, 2, "", func(f *fleet) {
		f.set(0, broken(""))
		f.pass(2)
		revision := f.store.Revision()
		f.pass(100)
		f.equal([]any{f.store.Revision() - revision, f.incident(1).GetFaults()[0].GetCondition().GetEvidence()}, "[0 [I/O error]]")
		f.set(0, healed)
		f.pass(40)
		f.equal(f.timeline(1), "detected cleared resolved")
	})
}

func TestIncompleteDrain(t *testing.T) {
	for force, want := range map[bool]string{false: "[[] stalled]", true: "[[reboot] resolved]"} {
		inFleet(t, 3, fmt.Sprintf(`rules {conditions: "disk-broken" steps {action: "drain" timeout {seconds: 9} force: %t} steps {action: "reboot"}}`, force), func(f *fleet) {
			f.set(0, func(h *host) { broken(reboot)(h); h.busy = true })
			f.pass(400)
			f.equal([]any{f.hosts[0].actions, f.incident(1).GetState()}, want)
		})
	}
}

func TestFlapLimit(t *testing.T) {
	inFleet(t, 3, ladder+" max_repairs: 2", func(f *fleet) {
		for range 3 {
			f.set(0, broken(restart))
			f.pass(60)
		}
		f.equal([]any{f.hosts[0].actions, f.incident(3).GetReason()}, "[[restart restart] the node was repaired 2 times within 24h0m0s]")
	})
}

func TestOperatorsAndOtherHolders(t *testing.T) {
	inFleet(t, 9, ladder, func(f *fleet) {
		ops, h := f.records.Ops, f.hosts[0]
		f.must(ops.Acquire(t.Context(), "id1", "maintenance/m", nodeops.Budget{}, true))
		f.equal(ops.Acquire(t.Context(), "id1", "other/o", nodeops.Budget{}, true), "node: node n1 is held by maintenance/m")
		f.equal(ops.Acquire(t.Context(), "id4", "other/o", nodeops.Budget{PerRack: 1}, true), "the limit of 1 held nodes in rack r1 is reached")
		f.set(1, func(h *host) { h.dead = true })
		f.set(0, broken(reboot))
		f.pass(60)
		f.equal([]any{f.incident(1).GetReason(), len(f.records.All(f.store.View()))}, "[max_nodes = 1 is reached 1]")

		f.set(1, healed)
		f.must(ops.Release(t.Context(), "id1", "maintenance/m"))
		f.pass(14)
		f.equal(f.node(h).GetDrain().GetReason(), "incident 1")
		f.change(h, &berthv1.NodesChanged{Drain: &berthv1.Drain{StartTime: timestamppb.Now(), Reason: "mine"}})
		f.pass(60)
		f.set(0, healed)
		f.pass(60)
		n := f.node(h)
		f.equal([]any{h.actions, f.incident(1).GetState(), n.GetHold(), n.GetDrain().GetReason(), n.GetEligibility()}, "[[restart] resolved <nil> mine ineligible]")
	})
}

// The fixture fails the test if a healthy node is touched, a budget is exceeded, or a host goes
// down undrained.
func TestRandomFaults(t *testing.T) {
	actions := 0
	for seed := range uint64(suite.Size(8, 300)) {
		rng := rand.New(rand.NewPCG(seed, 1))
		policy := fmt.Sprintf("%s max_nodes: %d max_per_rack: %d max_faulty_percent: 60", ladder, 1+rng.IntN(4), 1+rng.IntN(2))
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inFleet(t, 12, policy, func(f *fleet) {
				cordoned := map[string]bool{}
				for range 40 {
					switch i := rng.IntN(9); rng.IntN(9) {
					case 0, 1, 2:
						f.set(i, broken([]string{restart, reboot, powerCycle, reinstall, ""}[rng.IntN(5)]))
					case 3:
						f.set(i, func(h *host) { h.dead = true })
					case 4, 5:
						f.set(i, healed)
					case 6:
						f.loseReplies = !f.loseReplies
						f.elect()
					case 7:
						f.hosts[i].hangs, f.hosts[i].busy = rng.IntN(2) == 0, rng.IntN(4) == 0
					case 8:
						if i < 3 && f.node(f.hosts[i]) != nil { // a host that is being reinstalled has no node
							cordoned[f.hosts[i].id] = true
							f.change(f.hosts[i], &berthv1.NodesChanged{Eligibility: berthv1.Node_ineligible.Enum()})
						}
					}
					f.pass(1 + rng.IntN(25))
				}
				for i := range f.hosts {
					f.set(i, healed)
				}
				f.pass(150)
				for _, in := range f.records.All(f.store.View()) {
					if !in.Ended() && in.GetState() != berthv1.Incident_quarantined {
						t.Errorf("incident %d has not ended: %v", in.GetId(), in)
					}
					_, err := f.records.Close(t.Context(), in.GetId(), "")
					f.must(err)
				}
				for i, h := range f.hosts {
					if actions += len(h.actions); f.inService(h) == cordoned[h.id] || i >= 9 && len(h.actions) > 0 {
						t.Errorf("%s: actions %v, node %v", h.name, h.actions, f.node(h))
					}
				}
			})
		})
	}
	if actions < 20 {
		t.Errorf("only %d actions were taken", actions)
	}
}

func TestFalseAlarmDrainsNone(t *testing.T) {
	for seed := range uint64(suite.Size(8, 100)) {
		rng := rand.New(rand.NewPCG(seed, 2))
		inFleet(t, 1+int(seed)%12, `max_nodes: 100 max_per_rack: 100 rules {conditions: "disk-broken" steps {action: "reboot"}}`, func(f *fleet) {
			for _, edit := range []func(*host){broken(""), healed} {
				for _, i := range rng.Perm(len(f.hosts)) {
					f.set(i, edit)
					f.pass(rng.IntN(5))
				}
				f.elect()
				f.pass(130)
				if slices.ContainsFunc(f.hosts, func(h *host) bool { return !f.inService(h) || len(h.actions) > 0 }) {
					t.Fatalf("seed %d: a node was touched", seed)
				}
			}
			f.equal([]any{len(f.records.All(f.store.View())) - len(f.hosts), f.incident(1).GetState()}, "[0 resolved]")
		})
	}
}

func TestLimitsOfIncidents(t *testing.T) {
	in := Input{Now: timestamppb.Now().AsTime()}
	for i := range uint32(maxEnded + 3) {
		in.Incidents = append(in.Incidents, &berthv1.Incident{Id: i + 1, EndTime: timestamppb.Now()})
		in.Nodes = append(in.Nodes, &berthv1.Node{Id: fmt.Sprint(i), Name: fmt.Sprint(i), Status: berthv1.Node_down})
	}
	in.Incidents[0].Steps = []*berthv1.IncidentStep{{}} // counts against the flap limit
	if d := Decide(in); len(d.Write) != maxActive || d.Write[0].GetId() != maxEnded+4 || len(d.Delete) != 3 || d.Delete[0].GetId() != 2 {
		t.Errorf("%d writes, deletions %v", len(d.Write), d.Delete)
	}
}

func TestWebhook(t *testing.T) {
	requests := make(chan string, 10)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- r.Header.Get("Idempotency-Key") + " " + r.Header.Get("Authorization") + " " + strings.ReplaceAll(string(body), " ", "")
		w.Header().Set("Location", "/ok")
		w.WriteHeader(map[string]int{"/ok": 204, "/busy": 503, "/moved": 307, "/denied": 403}[r.URL.Path])
	}))
	defer server.Close()
	for path, want := range map[string]string{"/ok": "true false", "/busy": "false false", "/moved": "false true", "/denied": "false true"} {
		err := callWebhook(t.Context(), nil, server.URL+path, "secret", "key", &berthv1.Incident{NodeName: "n1"})
		if got := fmt.Sprint(err == nil, nodeops.Permanent(err)); got != want {
			t.Errorf("%s: %v", path, err)
		}
		if got := <-requests; got != `key Bearer secret {"node_name":"n1"}` || len(requests) > 0 {
			t.Errorf("%s: received %s", path, got)
		}
	}
}

// The policy's dialer is a fake, so the test opens no connection.
func TestURLPolicy(t *testing.T) {
	policy := &egress.Policy{Dial: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}
	for address, blocked := range map[string]bool{"169.254.7.7:80": true, "[::ffff:169.254.7.7]:80": true, "192.0.2.1:80": false} {
		if err := callWebhook(t.Context(), policy, "http://"+address, "", "key", &berthv1.Incident{}); err == nil || nodeops.Permanent(err) != blocked {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func TestReinstalledHostStaysOutUntilStable(t *testing.T) {
	inFleet(t, 3, `allow_wipe: true rules {conditions: "disk-broken" steps {action: "reinstall"}}`, func(f *fleet) {
		h := f.hosts[0]
		f.change(h, &berthv1.NodesChanged{AddTaints: []*berthv1.Taint{{Key: "mine"}}})
		f.set(0, broken(reinstall))
		f.pass(75)
		f.equal([]any{h.actions, f.node(h) == nil}, "[[reinstall] true]")
		f.stop() // the registration alone must keep the node out of service
		f.pass(bootTime)
		n := f.node(h)
		f.equal([]any{n.GetEligibility(), n.GetHold().GetOwner(), len(n.GetOperatorTaints()), f.store.View().Node("id0") == nil}, "[ineligible incident/1 1 true]")
		f.elect()
		f.pass(110)
		f.equal([]any{f.timeline(1), f.node(h).GetEligibility()}, "[detected drained cleared reinstalled ineligible]")
		f.pass(20)
		f.equal([]any{f.incident(1).GetState(), f.inService(h), len(f.node(h).GetOperatorTaints())}, "[resolved true 1]")
	})
}

func TestMetrics(t *testing.T) {
	inFleet(t, 6, `after {seconds: 10} stable_for {seconds: 10} rules {conditions: "disk-broken"
		steps {action: "restart" component: "unknown"} steps {action: "restart" component: "disks"} steps {action: "quarantine"}}`, func(f *fleet) {
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(f.controller)
		scrape := func() (lines []string) {
			families, err := registry.Gather()
			f.must(err)
			for _, family := range families {
				for _, m := range family.GetMetric() {
					line := family.GetName()
					for _, label := range m.GetLabel() {
						line += " " + label.GetValue()
					}
					if value := m.GetGauge().GetValue(); value != 0 {
						lines = append(lines, fmt.Sprintf("%s=%.0f", line, value))
					}
				}
			}
			return lines
		}
		f.set(0, broken(restart))
		f.pass(60)
		f.equal(scrape(), fmt.Sprintf("[berth_incident_mean_recovery_seconds=%.0f berth_incident_steps restart done=1 berth_incident_steps restart failed=1 berth_incidents resolved=1]",
			f.incident(1).GetTimeToRecover().AsDuration().Seconds()))

		f.set(1, broken(""))
		f.pass(100)
		f.set(2, broken(""))
		f.pass(60)
		f.equal(scrape()[1:], "[berth_incident_steps quarantine done=1 berth_incident_steps restart done=2 berth_incident_steps restart failed=2 "+
			"berth_incidents open=1 berth_incidents quarantined=1 berth_incidents resolved=1 berth_remediation_paused p=1]")

		f.stop()
		f.equal(scrape(), "[]") // a follower reports nothing
	})
}
