package keyring

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const allocID = "7b0c5a1e-0000-4000-8000-000000000001"

func (f *fixture) place(job *berthv1.Job, status berthv1.Alloc_Status) {
	f.index++
	f.store.Update(f.index, time.Now(), func(tx *state.Tx) {
		tx.PutJob(job)
		tx.PutAlloc(&berthv1.Alloc{Id: allocID, Namespace: "default", Job: job.GetName(), JobVersion: 1, Group: "g", NodeId: "n1", Status: status})
	})
}

func (f *fixture) token(node, task string, previous Token) Token {
	token, err := f.Identity(f.store.View(), node, &berthv1.IdentityName{AllocId: allocID, Task: task}, previous)
	f.must(err)
	return token
}

// subject returns the sub claim, or "" if the JWKS does not verify the token.
func (f *fixture) subject(token Token) string {
	parsed, err := jwt.ParseSigned(token.JWT, []jose.SignatureAlgorithm{Algorithm})
	f.must(err)
	var c jwt.Claims
	if parsed.Claims(PublicKeys(f.store.View()), &c) != nil {
		return ""
	}
	return c.Subject
}

func TestIdentity(t *testing.T) {
	job := &berthv1.Job{Namespace: "default", Name: "report-17", Parent: "report", Version: 1, Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{
		{Name: "t", Identity: &berthv1.WorkloadIdentity{Audience: []string{"vault"}, Ttl: durationpb.New(time.Hour)}}, {Name: "plain"},
	}}}}
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "secret")
		f.must(f.enable(t.Context()))
		f.place(job, berthv1.Alloc_running)
		first := f.token("n1", "t", Token{})
		if got := f.subject(first); got != "spiffe://c1/ns/default/job/report/group/g/task/t" {
			t.Errorf("subject is %q", got)
		}
		if f.token("n2", "t", first).JWT != "" || f.token("n1", "plain", first).JWT != "" {
			t.Error("another node or task got a token")
		}
		time.Sleep(29 * time.Minute)
		if f.token("n1", "t", first) != first {
			t.Error("the token was renewed early")
		}

		f.must(f.Rotate(t.Context(), false))
		second := f.token("n1", "t", first)
		if second == first || f.subject(first) == "" || f.subject(second) == "" {
			t.Error("a rotation must issue a new token and keep the old one valid")
		}
		time.Sleep(berthv1.MaxIdentityTTL + time.Second)
		f.must(f.reconcile(t.Context()))
		if len(f.current().GetKeys()) != 1 || f.token("n1", "t", second) == second {
			t.Error("an expired key or token was kept")
		}
		f.must(f.Rotate(t.Context(), true))
		if f.subject(second) != "" {
			t.Error("a revoked key still verifies")
		}

		f.place(job, berthv1.Alloc_complete)
		if f.token("n1", "t", Token{}).JWT != "" {
			t.Error("a completed allocation got a token")
		}
	})
}
