package keyring

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestVerifyScraper(t *testing.T) {
	task := func(name, scrape string) *berthv1.Task {
		return &berthv1.Task{Name: name, Identity: &berthv1.WorkloadIdentity{Audience: []string{"berth"}, Ttl: durationpb.New(time.Hour), Scrape: scrape}}
	}
	job := &berthv1.Job{Namespace: "default", Name: "m", Version: 1, Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{task("t", "all"), task("plain", "")}}}}
	synctest.Test(t, func(t *testing.T) {
		f, foreign := newFixture(t, "secret"), newFixture(t, "other")
		for _, f := range []*fixture{f, foreign} {
			f.must(f.enable(t.Context()))
			f.place(job, berthv1.Alloc_running)
		}
		refused := func(what, token string) {
			t.Helper()
			if _, _, err := VerifyScraper(f.store.View(), token); !problem.Is(err, problem.Unauthenticated) {
				t.Errorf("%s: got %v", what, err)
			}
		}
		token := f.token("n1", "t", Token{}).JWT
		if alloc, scope, err := VerifyScraper(f.store.View(), token); err != nil || scope != "all" || alloc.GetId() != allocID {
			t.Errorf("got %v, %q, %v", alloc, scope, err)
		}
		refused("malformed", "eyJ")
		refused("without scrape", f.token("n1", "plain", Token{}).JWT)
		refused("from another cluster", foreign.token("n1", "t", Token{}).JWT)
		time.Sleep(2 * time.Hour)
		refused("expired", token)
		token = f.token("n1", "t", Token{}).JWT
		f.place(job, berthv1.Alloc_complete)
		refused("terminated", token)
	})
}
