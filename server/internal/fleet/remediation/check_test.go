package remediation

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (f *fleet) finishCheck(name, state string) {
	ref := fleetkind.ClusterCheck.Ref("", name)
	report := &berthv1.ClusterCheckStatus{State: state, Message: "no KVM", EndTime: timestamppb.Now()}
	for _, change := range []*berthv1.ResourceChanged{
		{Ref: ref, Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(&berthv1.ClusterCheck{})}}},
		{Ref: ref, Change: &berthv1.ResourceChanged_Status{Status: &berthv1.ResourceStatus{ObservedGeneration: 1, Details: resource.Encode(report)}}},
	} {
		f.write(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: change}})
	}
}

func TestCheckDecidesTheReturnToService(t *testing.T) {
	for state, want := range map[string]string{
		fleetkind.CheckPassed:     "[true detected cleared restarted checked resolved]",
		fleetkind.CheckFailed:     "[false detected cleared restarted stalled]",
		fleetkind.CheckIncomplete: "[false detected cleared restarted stalled]",
	} {
		t.Run(state, func(t *testing.T) {
			inFleet(t, 3, "check: true "+ladder, func(f *fleet) {
				f.set(0, broken(restart))
				f.pass(120)
				_, requested := f.checked.Load("incident-1-1 n0")
				f.equal([]any{requested, f.inService(f.hosts[0]), f.incident(1).GetReason()}, "[true false waiting for cluster check incident-1-1]")

				f.finishCheck("incident-1-1", state)
				f.pass(30)
				f.equal([]any{f.inService(f.hosts[0]), f.timeline(1)}, want)
				if reason := f.incident(1).GetReason(); state != fleetkind.CheckPassed && !strings.HasSuffix(reason, "no KVM") {
					t.Errorf("the reason %q lacks the check's cause", reason)
				}
			})
		})
	}
}

func TestNodeThatStayedInServiceNeedsNoCheck(t *testing.T) {
	inFleet(t, 3, "check: true "+ladder, func(f *fleet) {
		f.set(0, broken(""))
		f.pass(5)
		f.set(0, healed)
		f.pass(60)
		f.equal(f.timeline(1), "detected cleared resolved")
	})
}
