package vm

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestStartTimeSurvivesMigration(t *testing.T) {
	at := func(second int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: second} }
	store, source := state.New(), &berthv1.Alloc{Id: uuid.NewString(), Namespace: "default", Job: "db", Tasks: []*berthv1.TaskState{{Task: "t", StartTime: at(10)}}}
	store.Update(1, time.Now(), func(tx *state.Tx) { tx.PutAlloc(source) })
	for started, want := range map[int64]int64{20: 10, 40: 40} { // the VM has arrived at 30
		task := &berthv1.TaskState{Task: "t", StartTime: at(started), Migration: &berthv1.Migration{FinishTime: at(30)}}
		if got := beforeMigrations(store.View(), &berthv1.Alloc{PreviousAlloc: source.GetId()}, task).GetStartTime().GetSeconds(); got != want {
			t.Errorf("a task that started at %d: got %d, want %d", started, got, want)
		}
	}
}
