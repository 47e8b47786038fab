package vm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestImportHealth(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		connected     bool
		idle, leading time.Duration
		want          string
	}{
		{false, time.Minute, 9 * time.Hour, ""},
		{false, time.Hour, 9 * time.Hour, "abandoned"},
		{false, time.Hour, time.Minute, ""}, // a new leader has not seen the client yet
		{true, time.Hour, 9 * time.Hour, ""},
		{true, 3 * time.Hour, 9 * time.Hour, "stalled"},
	} {
		var p feature.Problem
		judgeImport(&feature.Report{Now: now, Leading: c.leading}, &berthv1.VMImportProgress{Connected: c.connected, UpdateTime: timestamppb.New(now.Add(-c.idle))}, &p)
		if p.Settling != (c.want == "") || !strings.Contains(p.Summary, c.want) {
			t.Errorf("%+v: got %+v", c, p)
		}
	}
}

func TestVMsThatRunAsRoot(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		for i, name := range []string{"old", "new"} {
			tx.PutJob(&berthv1.Job{Namespace: "shop", Name: name, Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "vm", Driver: driver}}}}})
			tx.PutAlloc(&berthv1.Alloc{
				Id: fmt.Sprintf("00000000-0000-4000-8000-%012d", i), Namespace: "shop", Job: name, Group: "g", NodeId: "n",
				Tasks: []*berthv1.TaskState{{Task: "vm", Hardware: &berthv1.VMHardware{StartedAsRoot: name == "old"}}},
			})
		}
	})
	r := &feature.Report{View: store.View()}
	if findRootVMs(r); len(r.Problems) != 1 || r.Problems[0].NextStep != "berth alloc restart -n shop 00000000-0000-4000-8000-000000000000" {
		t.Errorf("got %+v", r.Problems)
	}
}
