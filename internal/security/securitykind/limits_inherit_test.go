package securitykind

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRunTimesAndCapsAreInherited(t *testing.T) {
	stored := &berthv1.Limits{MaxRunTime: durationpb.New(1500 * time.Millisecond), DefaultRunTime: durationpb.New(time.Second), MaxUserJobs: new(uint32(4)), MaxUserGpus: new(uint32(8))}
	want := &berthv1.Limits{MaxRunTime: durationpb.New(time.Hour), DefaultRunTime: durationpb.New(time.Second), MaxUserJobs: new(uint32(4)), MaxUserGpus: new(uint32(0))}
	if got := inheritLimits(&berthv1.Limits{MaxRunTime: durationpb.New(time.Hour), MaxUserGpus: new(uint32(0))}, stored); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOmittedGrantIsRevokedAndOmittedBoundStays(t *testing.T) {
	stored := &berthv1.Limits{HostUsers: new(true), NestedContainers: new(true), HostNetwork: new(false), NetworkModes: []string{"vf"}, MaxPriority: new(uint32(50))}
	want := &berthv1.Limits{HostNetwork: new(false), NetworkModes: []string{"none"}, MaxPriority: new(uint32(50)), Preempt: new(false)}
	if got := inheritLimits(&berthv1.Limits{Preempt: new(false)}, stored); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := inheritLimits(stored, stored); !proto.Equal(got, stored) {
		t.Errorf("a repeated write gives %v", got)
	}
}
