package packs

import (
	"context"
	"testing"

	"google.golang.org/grpc"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type failingUpdates struct {
	berthv1.VolumeServiceClient
	reason string
}

func (f failingUpdates) UpdateVolume(context.Context, *berthv1.UpdateVolumeRequest, ...grpc.CallOption) (*berthv1.Volume, error) {
	return nil, problem.New(problem.Unavailable, "", "%s", f.reason)
}

// A filesystem that grows at its next mount must not prevent the rollout that mounts it again.
func TestGrowVolumesWithoutOnlineGrowth(t *testing.T) {
	for reason, want := range map[string]string{"cannot grow the mounted filesystem: denied": "warning warning ", "the pool is down": ""} {
		steps := ""
		d := &deployment{
			session: &session{api: &client.Client{Volumes: failingUpdates{reason: reason}}, send: func(p *berthv1.PackProgress) { steps += p.GetStep() + " " }},
			growing: []*berthv1.UpdateVolumeRequest{{Name: "a"}, {Name: "b"}},
		}
		if err := d.growVolumes(t.Context()); steps != want || (err != nil) != (want == "") {
			t.Errorf("%s: steps %q with error %v, want %q", reason, steps, err, want)
		}
	}
}
