package gc

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestKeepsABorrowedHostWithRetainedDisks(t *testing.T) {
	s, loan := state.New(), map[string]string{fleetkind.LoanMeta: "1"}
	s.Update(1, now, func(tx *state.Tx) {
		for _, n := range []*berthv1.Node{{Id: "empty", Meta: loan}, {Id: "with-disks", Meta: loan, RetainedDisks: []*berthv1.RetainedDisk{{}}}} {
			n.Name, n.Status, n.StatusTime = n.GetId(), berthv1.Node_down, timestamppb.New(now.Add(-48*time.Hour))
			tx.PutNode(n)
		}
	})
	if got := Find(s.View(), now, Keep{}.WithDefaults()).Nodes; !slices.Equal(got, []string{"empty"}) {
		t.Errorf("the collected nodes are %q", got)
	}
}
