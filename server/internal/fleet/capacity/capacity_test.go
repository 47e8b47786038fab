package capacity

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

// cluster has the hosts h1, h2, ... with 4 GiB each, two in a rack.
type cluster struct {
	*state.Store
	t      *testing.T
	allocs int
}

func newCluster(t *testing.T, hosts int) *cluster {
	c := &cluster{Store: state.New(), t: t}
	c.update(func(tx *state.Tx) {
		for i := 1; i <= hosts; i++ {
			tx.PutNode(&berthv1.Node{
				Id: fmt.Sprint("h", i), Name: fmt.Sprint("h", i), Address: fmt.Sprint("192.0.2.", i), Pool: "default", Arch: "amd64", Status: berthv1.Node_ready,
				Meta: map[string]string{"rack": fmt.Sprint("r", (i+1)/2)}, Drivers: []*berthv1.DriverInfo{{Name: "exec", Healthy: true}},
				Hardware: &berthv1.Hardware{DiskMib: 1 << 20, Cells: []*berthv1.Cell{{MemoryMib: 4 << 10, Cores: []string{"0", "1", "2", "3"}}}},
			})
		}
		tx.PutNamespace(&berthv1.Namespace{Name: "shop"})
		tx.PutNamespace(&berthv1.Namespace{Name: "rival"})
	})
	return c
}

func (c *cluster) update(f func(*state.Tx)) { c.Update(c.Revision()+1, time.Now(), f) }

func jobOf(namespace, name string, gib uint64) *berthv1.Job {
	job := jobspec.Canonicalize(&berthv1.Job{Namespace: namespace, Name: name, Groups: []*berthv1.Group{{
		Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "exec", Resources: &berthv1.Resources{CpuMilli: 100, MemoryMib: gib << 10}}},
	}}})
	job.Version, job.Status = 1, berthv1.Job_running
	return job
}

// run starts a job's instance on a host.
func (c *cluster) run(job *berthv1.Job, host string) {
	fleet := scheduler.NewFleet()
	if _, err := fleet.UpsertNode(c.View().Node(host)); err != nil {
		c.t.Fatal(err)
	}
	group, err := scheduler.Compile(job, job.GetGroups()[0])
	if err != nil {
		c.t.Fatal(err)
	}
	placed, unplaced := scheduler.Place(fleet, []*scheduler.Ask{{Group: group, Count: 1}})
	if len(placed) == 0 {
		c.t.Fatal(unplaced)
	}
	c.allocs++
	c.update(func(tx *state.Tx) {
		tx.PutJob(job)
		tx.PutAlloc(&berthv1.Alloc{
			Id: fmt.Sprintf("00000000-0000-4000-8000-%012d", c.allocs), Namespace: job.GetNamespace(), Job: job.GetName(), Group: "g", JobVersion: 1,
			NodeId: host, NodeName: host, Status: berthv1.Alloc_running, Assignment: placed[0].Assignment,
		})
	})
}

func failureOf(t *testing.T, sim *Simulation, name string) *Failure {
	t.Helper()
	failures, err := sim.Fail(t.Context(), slices.DeleteFunc(slices.Concat(sim.Hosts(), sim.Racks()), func(d Domain) bool { return d.Name != name })...)
	if err != nil || len(failures) != 1 {
		t.Fatalf("%s has %d results: %v", name, len(failures), err)
	}
	return failures[0]
}

// leader is the part of a server that the service uses.
type leader struct {
	feature.Core
	rpc.Leadership
	raft *berthv1.GetRaftResponse
}

func (l leader) RaftStatus(context.Context) (*berthv1.GetRaftResponse, error) { return l.raft, nil }
func (leader) IsLeader() bool                                                 { return true }

func (c *cluster) service(raft *berthv1.GetRaftResponse) *Service {
	l := leader{raft: raft}
	return New(&feature.Host{Core: l, Backend: &rpc.Backend{
		Store: c.Store, Leadership: l, Log: slog.New(slog.DiscardHandler), Lifetime: c.t.Context(), Go: func(f func()) bool { go f(); return true },
	}})
}

func (c *cluster) problems(s *Service) (all []string) {
	r := &feature.Report{View: c.View()}
	s.AddProblems(c.t.Context(), r)
	for _, p := range r.Problems {
		all = append(all, p.Cause)
	}
	return all
}

// caller may read one namespace.
type caller struct {
	rpc.Caller
	namespace string
}

func (c caller) Permissions() acl.Permissions {
	policy := &berthv1.Policy{Namespaces: []*berthv1.NamespaceRule{{Name: c.namespace, Capabilities: []string{"read"}}}}
	return acl.ForToken(&berthv1.Token{Policies: []string{"p"}}, func(string) *berthv1.Policy { return policy })
}

func TestHealthWarnsOnlyOfMissingCapacity(t *testing.T) {
	c := newCluster(t, 2)
	s, pinned := c.service(voters("h1")), jobOf("shop", "pinned", 1)
	pinned.Constraints = []*berthv1.Constraint{{Attribute: "node.name", Operator: "=", Value: "h1"}}
	if c.run(pinned, "h1"); len(c.problems(s)) > 0 {
		t.Errorf("one server and a pinned job: %q", c.problems(s))
	}
	c.run(jobOf("shop", "large", 4), "h2")
	if got := c.problems(s); !slices.Equal(got, []string{"the other hosts cannot restart all work of h2"}) {
		t.Errorf("with a job that fits only on an empty host: %q", got)
	}
}

func TestATenantSeesOnlyItsOwnWork(t *testing.T) {
	c := newCluster(t, 4)
	c.run(jobOf("shop", "web", 1), "h1")
	c.run(jobOf("rival", "secret", 4), "h2")
	c.run(jobOf("rival", "secret2", 3), "h3")
	c.run(jobOf("rival", "secret3", 3), "h4")
	s, ctx := c.service(voters("h1", "h2", "h3")), rpc.WithCaller(t.Context(), caller{namespace: "shop"})
	report, err := s.GetCapacity(ctx, &berthv1.GetCapacityRequest{})
	var got []string
	for _, f := range report.GetFailures() {
		got = append(got, fmt.Sprint(f.GetName(), " ", f.GetVerdict(), " ", f.GetRestarted(), "/", f.GetStranded()))
	}
	if want := []string{"r1 fails 0/1", "h1 survives 1/0"}; err != nil || !slices.Equal(got, want) || report.GetCluster() {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if text := report.String(); strings.Contains(text, "rival") || strings.Contains(text, "secret") || !strings.Contains(text, "lose their quorum") {
		t.Errorf("the tenant sees %s", text)
	}
	if _, err := s.GetCapacity(ctx, &berthv1.GetCapacityRequest{Host: "h2"}); !problem.Is(err, problem.NotFound) {
		t.Errorf("another project's host: %v", err)
	}
	report, err = s.GetCapacity(t.Context(), &berthv1.GetCapacityRequest{Host: "h2"})
	if err != nil {
		t.Fatal(err)
	}
	if x := report.GetFailures()[0].GetImpacts()[0]; x.GetSummary() != "job rival/secret cannot restart" || x.GetCause() != failure.Capacity || x.GetExplanation() == nil {
		t.Errorf("the operator sees %v", x)
	}
}

func TestHeadroom(t *testing.T) {
	c := newCluster(t, 3)
	c.run(jobOf("shop", "web", 2), "h1")
	sim, sample := NewSimulation(c.View(), time.Now(), nil, nil), &feature.Sample{Job: jobOf("shop", "more", 2)}
	room, err := sim.headroom(t.Context(), sample)
	if err != nil || room.GetFits() != 5 || room.GetFitsWithMargin() != 3 || room.GetLimit().GetFailed()[0].GetCheck() != "memory" {
		t.Errorf("got %v, %v", room, err)
	}
	sample.Space = &feature.SampleSpace{Copies: 2}
	if room, err = sim.headroom(t.Context(), sample); err != nil || room.GetFits() != 2 || room.GetFitsWithMargin() != 2 {
		t.Errorf("with little storage: got %v, %v", room, err)
	}
}

func (c *cluster) setStatus(host string, status berthv1.Node_Status) {
	n := proto.CloneOf(c.View().Node(host))
	n.Status = status
	c.update(func(tx *state.Tx) { tx.PutNode(n) })
}

func TestHeadroomIncludesSleepingHosts(t *testing.T) {
	c := newCluster(t, 3)
	c.setStatus("h3", berthv1.Node_asleep)
	room, err := c.service(nil).GetHeadroom(t.Context(), &berthv1.GetHeadroomRequest{Namespace: "shop", Job: &berthv1.Job{Name: "more", Groups: runnable(1)}})
	if err != nil || room.GetFits() != 6 || room.GetFitsWithMargin() != 4 || len(room.GetNotes()) != 1 {
		t.Errorf("got %v, %v", room, err)
	}
}

func TestHeadroomRefusesAHugeJob(t *testing.T) {
	_, err := newCluster(t, 2).service(nil).GetHeadroom(t.Context(), &berthv1.GetHeadroomRequest{Namespace: "shop", Job: &berthv1.Job{Name: "huge", Groups: runnable(1_000_000)}})
	if !problem.Is(err, problem.Invalid) || !strings.Contains(err.Error(), "1000000 instances") {
		t.Errorf("got %v", err)
	}
}

// runnable returns a valid group whose instances need half a host.
func runnable(count uint32) []*berthv1.Group {
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"command": structpb.NewStringValue("true")}}
	return []*berthv1.Group{{
		Name: "g", Count: &count, Tasks: []*berthv1.Task{{Name: "t", Driver: "exec", Config: config, Resources: &berthv1.Resources{CpuMilli: 100, MemoryMib: 2 << 10}}},
	}}
}

func TestNetworkRisk(t *testing.T) {
	gateways := func(ids ...string) []feature.LossSource {
		return []feature.LossSource{{Prepare: func(*state.View) func(*feature.Loss) {
			return func(l *feature.Loss) {
				if slices.ContainsFunc(ids, l.Includes) && !slices.ContainsFunc(ids, l.Spares) {
					l.Add(&berthv1.FailureImpact{Verdict: failure.Fails, Cause: failure.Network, Summary: "no gateway"})
				}
			}
		}}}
	}
	for _, status := range []berthv1.Node_Status{berthv1.Node_ready, berthv1.Node_down} {
		c := newCluster(t, 3)
		c.setStatus("h1", status)
		for ids, want := range map[string]bool{"h1 h2": true, "h2": false, "h1 h2 h3": false} {
			sim := NewSimulation(c.View(), time.Now(), voters("s1"), gateways(strings.Fields(ids)...))
			if got := sim.NetworkRisk("h2", []string{"h1"}); (got != nil) != want {
				t.Errorf("the held h1 is %s, and the gateways are %s: %v", status, ids, got)
			}
		}
	}
}

func TestChecksFollowChangesAtALimitedPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cost = 10 * time.Second
		c, checks := newCluster(t, 2), 0
		s := c.service(voters("h1"))
		s.Sources = []feature.LossSource{{Prepare: func(*state.View) func(*feature.Loss) {
			checks++
			time.Sleep(cost)
			return func(*feature.Loss) {}
		}}}
		go s.Run(t.Context())
		if synctest.Sleep(24 * time.Hour); checks != 1 {
			t.Errorf("an idle cluster was checked %d times", checks)
		}
		const busy = 2 * time.Hour
		for start := time.Now(); time.Since(start) < busy; time.Sleep(time.Second) {
			c.update(func(tx *state.Tx) {
				tx.PutNamespace(&berthv1.Namespace{Name: "shop", Description: time.Now().String()})
			})
			if report, err := s.GetCapacity(t.Context(), &berthv1.GetCapacityRequest{}); err != nil || !report.GetOutdated() {
				t.Fatalf("got %v, %v", report, err)
			}
		}
		if synctest.Sleep(time.Hour); checks < 10 || checks > int(busy/cost/costShare)+3 {
			t.Errorf("a busy cluster was checked %d times", checks)
		}
		if latest := s.newest(); latest.Revision != c.Revision() {
			t.Errorf("the result is of revision %d, and the state of %d", latest.Revision, c.Revision())
		}
	})
}

func TestASourceReportsOnlyItsInstancesOnTheLostHost(t *testing.T) {
	c, replica, urgent := newCluster(t, 2), jobOf("shop", "replica", 4), jobOf("shop", "urgent", 4)
	replica.Owner, urgent.Priority = "proxy/front", 90
	c.run(replica, "h1")
	c.run(urgent, "h2")
	source := feature.LossSource{Owners: []string{"proxy"}, Prepare: func(*state.View) func(*feature.Loss) { return func(*feature.Loss) {} }}
	sim := NewSimulation(c.View(), time.Now(), voters("s1"), []feature.LossSource{source})
	if f := failureOf(t, sim, "h1"); f.GetVerdict() != failure.Survives {
		t.Errorf("the replica's host: %v", f)
	}
	if f := failureOf(t, sim, "h2"); f.Shortage() != 1 || f.GetImpacts()[0].GetSummary() != "proxy shop/front cannot restart" {
		t.Errorf("the host whose work preempts the replica: %v", f)
	}
}
