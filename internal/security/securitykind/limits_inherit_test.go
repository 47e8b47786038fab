package securitykind

import (
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOmittedGrantIsRevokedAndOmittedBoundStays(t *testing.T) {
	stored := &berthv1.Limits{HostUsers: new(true), HostNetwork: new(false), NetworkModes: []string{"vf"}, MaxPriority: new(uint32(50))}
	want := &berthv1.Limits{HostNetwork: new(false), NetworkModes: []string{"none"}, MaxPriority: new(uint32(50)), Preempt: new(false)}
	if got := inheritLimits(&berthv1.Limits{Preempt: new(false)}, stored); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := inheritLimits(stored, stored); !proto.Equal(got, stored) {
		t.Errorf("a repeated write gives %v", got)
	}
}
