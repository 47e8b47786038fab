package spiffe

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestNameIsHeldWhileCertificatesMayBeValid(t *testing.T) {
	deletion := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		now              time.Duration // since the deletion
		ca, exists, held bool
	}{
		"within a day":         {ca: true, now: 23 * time.Hour, held: true},
		"after a day":          {ca: true, now: 24 * time.Hour},
		"without a CA":         {now: time.Hour},
		"an existing namesake": {ca: true, now: time.Hour, exists: true},
	} {
		store := state.New()
		store.Update(1, deletion, func(tx *state.Tx) {
			tx.PutDeletedNamespace(&berthv1.DeletedNamespace{Name: "shop", DeleteTime: timestamppb.New(deletion)})
			if c.ca {
				tx.PutVariable(&berthv1.Variable{Namespace: "default", Name: variableName})
			}
			if c.exists {
				tx.PutNamespace(&berthv1.Namespace{Name: "shop"})
			}
		})
		if err := CheckNameReuse(store.View(), "shop", deletion.Add(c.now)); (err != nil) != c.held {
			t.Errorf("%s: %v", name, err)
		}
		if err := CheckNameReuse(store.View(), "other", deletion.Add(c.now)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
