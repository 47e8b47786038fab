package spiffe

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
)

const allocID = "7b0c5a1e-0000-4000-8000-000000000001"

// fixture is an Authority on a real FSM.
type fixture struct {
	*Authority
	t     *testing.T
	store *state.Store
	index uint64
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, store: state.NewSized(16)}
	machine := fsm.New(f.store, func(err error) { t.Error(err) })
	propose := func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
		data, err := proto.Marshal(e)
		f.index++
		return machine.Apply(&raft.Log{Index: f.index, Data: data}).(fsm.Result), err
	}
	_, err := propose(t.Context(), fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c1"}}
	}))
	f.must(err)
	f.Authority = New(Config{Store: f.store, Propose: propose, Keyring: keyring.New(keyring.Config{Store: f.store, Propose: propose, Log: slog.New(slog.DiscardHandler)})})
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) place(job *berthv1.Job, status berthv1.Alloc_Status) {
	f.must(f.PrepareJob(f.t.Context(), job))
	f.index++
	f.store.Update(f.index, time.Now(), func(tx *state.Tx) {
		tx.PutJob(job)
		tx.PutAlloc(&berthv1.Alloc{Id: allocID, Namespace: "default", Job: job.GetName(), JobVersion: 1, Group: "g", NodeId: "n1", Status: status})
	})
}

func (f *fixture) get(node, task, peer string, previous Issued) Issued {
	issued, err := f.ForTask(f.store.View(), node, &berthv1.SVIDName{AllocId: allocID, Task: task, Peer: peer}, previous)
	f.must(err)
	return issued
}

// verified returns the path of an SVID's ID, or "" if go-spiffe does not accept it with a bundle.
func (f *fixture) verified(svid *berthv1.SVID, bundle string) string {
	if svid == nil {
		return ""
	}
	parsed, err := x509svid.Parse([]byte(svid.GetChain()), []byte(svid.GetKey()))
	f.must(err)
	roots, err := x509bundle.Parse(spiffeid.RequireTrustDomainFromString("c1"), []byte(bundle))
	f.must(err)
	id, _, err := x509svid.Verify(parsed.Certificates, roots)
	if err != nil {
		return ""
	}
	return id.Path()
}

func testJob(owner string) *berthv1.Job {
	hour := durationpb.New(time.Hour)
	return &berthv1.Job{Namespace: "default", Name: "report-17", Parent: "report", Owner: owner, Version: 1, Groups: []*berthv1.Group{{
		Name: "g", Mesh: &berthv1.Mesh{CertificateTtl: hour}, Services: []*berthv1.Service{{Name: "api"}}, Tasks: []*berthv1.Task{
			{Name: "t", Identity: &berthv1.WorkloadIdentity{X509: true, Ttl: hour}}, {Name: "jwt", Identity: &berthv1.WorkloadIdentity{Audience: []string{"a"}}},
			{Name: berthv1.MeshTask, Injected: &berthv1.Injection{Source: berthv1.MeshSource}},
		},
	}}}
}

func TestEntitlement(t *testing.T) {
	for _, c := range []struct {
		owner, node, task, peer string
		status                  berthv1.Alloc_Status
		want                    string
	}{
		{node: "n1", task: "t", want: "/ns/default/job/report/group/g/task/t"},
		{node: "n1", task: berthv1.MeshTask, want: "/ns/default/job/report/group/g/task/berth-mesh"},
		{node: "n1", task: "jwt", owner: "load_balancer/www", want: "/ns/default/load_balancer/www"},
		{node: "n1", task: "jwt", owner: "peer_gateway/gw", peer: "eu", want: "/peer/eu"},
		{node: "n2", task: "t"},
		{node: "n1", task: "t", status: berthv1.Alloc_complete},
		{node: "n1", task: "jwt"},
		{node: "n1", task: "missing"},
		{node: "n1", task: "t", peer: "eu"},
		{node: "n1", task: "t", owner: "load_balancer/www", peer: "eu"},
		{node: "n1", task: "t", owner: "peer_gateway/gw", peer: "eu/../ns/default"},
	} {
		f := newFixture(t)
		f.place(testJob(c.owner), c.status)
		svid := f.get(c.node, c.task, c.peer, Issued{}).SVID
		if got := f.verified(svid, svid.GetBundle()); got != c.want || c.want == "" && svid != nil {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestRenewalAndRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.place(testJob(""), berthv1.Alloc_running)
		first := f.get("n1", "t", "", Issued{})
		if parsed, _ := x509svid.Parse([]byte(first.SVID.GetChain()), []byte(first.SVID.GetKey())); !slices.Equal(parsed.Certificates[0].DNSNames, []string{"api.default.berth"}) {
			t.Errorf("DNS names: %v", parsed.Certificates[0].DNSNames)
		}
		time.Sleep(29 * time.Minute)
		if f.get("n1", "t", "", first).SVID != first.SVID {
			t.Error("renewed before half of the lifetime")
		}
		time.Sleep(2 * time.Minute)
		old := f.get("n1", "t", "", first)
		if old.SVID.GetKey() == first.SVID.GetKey() {
			t.Error("not renewed after half of the lifetime")
		}

		f.must(f.Rotate(t.Context(), false))
		next := f.get("n1", "t", "", old)
		if next.SVID == old.SVID || f.verified(next.SVID, old.SVID.GetBundle()) == "" || f.verified(old.SVID, next.SVID.GetBundle()) == "" {
			t.Error("during a rotation, either bundle must accept either identity")
		}
		if err := f.Rotate(t.Context(), false); !problem.Is(err, problem.Conflict) {
			t.Errorf("a second rotation: %v", err)
		}
		time.Sleep(25 * time.Hour)
		last := f.get("n1", "t", "", next)
		if f.verified(last.SVID, old.SVID.GetBundle()) != "" || len(last.SVID.GetBundle()) >= len(next.SVID.GetBundle()) {
			t.Error("the previous CA is still in use")
		}

		f.must(f.Rotate(t.Context(), true))
		if f.verified(last.SVID, f.get("n1", "t", "", last).SVID.GetBundle()) != "" {
			t.Error("a revoked CA's identity is accepted")
		}
	})
}
