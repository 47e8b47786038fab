package state

import (
	"bytes"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func explained(id, remedy, detail, holder string, m *berthv1.Mention) *berthv1.Evaluation {
	shortfall := &berthv1.Shortfall{HeldBy: []string{holder + " holds 1 core (priority 50)", "2 more"}}
	if m != nil {
		shortfall.HeldByMentions = []*berthv1.Mention{m}
	}
	return &berthv1.Evaluation{Id: id, Namespace: "shop", Job: "web", Groups: []*berthv1.GroupOutcome{{}, {Explanation: &berthv1.Explanation{
		Remedies: []string{"priority 51 or more would " + remedy + " and place 1", "add a node"}, RemedyMention: m,
		Failed:  []*berthv1.FailedCheck{{Detail: "capacity is held for " + detail + ", which is ahead in the queue", DetailMention: m}},
		Nearest: []*berthv1.NearMiss{{Shortfalls: []*berthv1.Shortfall{shortfall}}},
	}}}}
}

func TestOldExplanationsLoseOtherTenantsNames(t *testing.T) {
	named := func(id string, m *berthv1.Mention) *berthv1.Evaluation {
		return explained(id, "move rival.web[0]", "rival/secret", "rival.web[0]", m)
	}
	mention := &berthv1.Mention{Namespaces: []string{"rival"}}
	replayed, carried := New(), New()
	put(replayed, func(tx *Tx) {
		tx.PutEvaluation(named("old", nil))
		tx.PutEvaluation(named("new", mention))
	})
	put(carried, func(tx *Tx) { // as level 4 stored them
		tx.SetFeatureLevel(4)
		evalsByID.in(tx.tables).set(named("old", nil))
		evalsByID.in(tx.tables).set(named("new", mention))
	})
	var snapshot bytes.Buffer
	if err := carried.View().Write(&snapshot); err != nil {
		t.Fatal(err)
	}
	restored, err := Read(&snapshot)
	if err != nil {
		t.Fatal(err)
	}
	for source, s := range map[string]*Store{"log": replayed, "snapshot": restored} {
		for _, want := range []*berthv1.Evaluation{explained("old", "preempt other allocations", "(hidden)", "(hidden)", nil), named("new", mention)} {
			if got := s.View().Evaluation(want.GetId()); !proto.Equal(got, want) {
				t.Errorf("from a %s: got %v, want %v", source, got, want)
			}
		}
	}
}
