package vm

import (
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Moves overcommit no cell, break no group rule and stay within the budget, and a replay is reproducible.
func TestRebalancingObeysRules(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		hosts, vms := drawHosts(t), drawVMs(t)
		policy := &berthv1.RebalancePolicy{Goals: []string{berthv1.GoalWaiting, berthv1.GoalConsolidate}, MaxMoves: 5, MaxNodes: 2,
			Period: durationpb.New(24 * time.Hour), Cooldown: durationpb.New(time.Minute)}
		rules := Rules{SameHost: rapid.Bool().Draw(t, "same host")}
		placed, err := PlaceRebalanced(hosts, vms, rules, policy)
		if err != nil || placed.With.Violations != 0 || placed.Moves > 5 || placed.MostMoves > 1 {
			t.Fatalf("%+v, %v", placed, err)
		}
		for i := range vms {
			vms[i].From = int64(i) * resolution
			vms[i].Until = vms[i].From + rapid.Int64Range(1, 20).Draw(t, "lifetime")*resolution
		}
		churned, err := ChurnRebalanced(hosts, vms, policy)
		if again, _ := ChurnRebalanced(hosts, vms, policy); err != nil || churned.With.Violations != 0 || churned.Moves > 5 || !reflect.DeepEqual(churned, again) {
			t.Fatalf("%+v, then %+v, %v", churned, again, err)
		}
	})
}
