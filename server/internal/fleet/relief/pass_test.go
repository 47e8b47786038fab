package relief

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestByUrgency(t *testing.T) {
	m := &berthv1.NodeMemory{ShortageMib: 500}
	for _, used := range []uint64{100, 900, 400, 600, 50} {
		m.Vms = append(m.Vms, &berthv1.VMMemory{UsedMib: used, Paused: used == 50})
	}
	var got []uint64
	for _, vm := range byUrgency(m) {
		got = append(got, vm.GetUsedMib())
	}
	if want := []uint64{50, 600, 900, 400, 100}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

var halved = &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{OvercommittedMib: 1000, Cells: []*berthv1.CellGrant{{MemoryMib: 1000}}}}}

func TestNeeds(t *testing.T) {
	for want, vm := range map[uint64]*berthv1.VMMemory{
		1100: {UsedMib: 800, BalloonMib: 300},
		1500: {UsedMib: 800, Mergeable: true},
		2000: {UsedMib: 1800, Mergeable: true},
		2100: {UsedMib: 2100, BalloonMib: 300},
	} {
		if got := needsOf(&berthv1.Alloc{Assignment: halved}, vm, &berthv1.NodeMemory{MergedMib: 700}); got != want {
			t.Errorf("%v needs %d MiB, want %d", vm, got, want)
		}
	}
}

// A migration that fails after a long time, even one that an earlier leader began, is not the next one to be tried.
func TestSlowFailureIsNotRepeated(t *testing.T) {
	const id, nextID = "00000000-0000-4000-8000-000000000001", "00000000-0000-4000-8000-000000000002"
	a := &berthv1.Alloc{Id: id, Namespace: "shop", Job: "db", Group: "g", NodeId: "source", Assignment: halved}
	store, mover := state.New(), &refusing{}
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutAlloc(a)
		tx.PutAlloc(&berthv1.Alloc{Id: nextID, Namespace: "shop", Job: "db", Group: "g", NodeId: "slow", Assignment: halved, PreviousAlloc: id, Incoming: true})
	})
	p := &pass{history: newHistory(), view: store.View(), now: time.Now(), mover: mover, log: slog.New(slog.DiscardHandler)}
	if !p.busy("source") {
		t.Fatal("the source is not busy during its migration")
	}
	p.view, p.now = state.New().View(), p.now.Add(settleTime)
	p.expire(p.now)
	p.move(t.Context(), a, 1500, []destination{{&berthv1.Node{Id: "slow"}, 9000}, {&berthv1.Node{Id: "other"}, 5000}})
	if !slices.Equal(mover.asked, []string{"other"}) {
		t.Errorf("the VM was offered to %v", mover.asked)
	}
}

// refusing is a plan loop that records its requests, and refuses the nodes whose IDs start with "unfit".
type refusing struct{ asked []string }

func (r *refusing) Migrate(_ context.Context, _ *berthv1.Alloc, nodeID string, restart bool) (*berthv1.CommittedPlacement, error) {
	if r.asked = append(r.asked, nodeID); restart || strings.HasPrefix(nodeID, "unfit") {
		return nil, problem.New(problem.Conflict, "", "the node lacks the VM's CPU model")
	}
	return &berthv1.CommittedPlacement{}, nil
}

func TestMoveTriesNodesWithSpareMemory(t *testing.T) {
	spare := map[string]uint64{"unfit": 9000, "roomy": 5000, "enough": 1500, "tight": 1499, "other-pool": 9999, "short": 9999}
	store, mover, h, start := state.New(), &refusing{}, newHistory(), time.Now()
	store.Update(1, start, func(tx *state.Tx) {
		for id := range spare {
			n := &berthv1.Node{Id: id, Name: id, Status: berthv1.Node_ready}
			switch id {
			case "other-pool":
				n.Pool = "other"
			case "short":
				n.SetConditions([]*berthv1.NodeCondition{{Type: berthv1.ConditionMemoryShortage, StopsPlacement: true}})
			}
			tx.PutNode(n)
		}
	})
	a := &berthv1.Alloc{Id: "vm", Namespace: "shop", Job: "db", Group: "g", NodeId: "source"}
	for _, step := range []struct {
		after           time.Duration
		asked, obstacle string
	}{
		{0, "[unfit roomy]", ""},
		{settleTime, "[enough]", ""}, // the first migration has failed
		{2 * settleTime, "[]", "the node lacks the VM's CPU model"},
		{retryAfter, "[unfit roomy]", ""},
	} {
		p := &pass{history: h, view: store.View(), now: start.Add(step.after), mover: mover, log: slog.New(slog.DiscardHandler)}
		p.memory = func(id string, _ time.Time) *berthv1.NodeMemory { return &berthv1.NodeMemory{SpareMib: spare[id]} }
		p.expire(p.now)
		mover.asked = nil
		obstacle := p.move(t.Context(), a, 1500, p.destinations(&berthv1.Node{Id: "source"}))
		if asked := fmt.Sprint(mover.asked); asked != step.asked || obstacle != step.obstacle {
			t.Errorf("after %s: asked %s with the obstacle %q; want %s and %q", step.after, asked, obstacle, step.asked, step.obstacle)
		}
	}
}
