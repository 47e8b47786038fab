package slurm

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// versionConn answers every call with a version.
type versionConn struct{ grpc.ClientConnInterface }

func (versionConn) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	proto.Merge(reply.(proto.Message), &berthv1.Version{ClusterId: "c", FeatureLevel: 5, ClusterFeatureLevel: 4})
	return nil
}

func TestJobSocketReportsOnlyFeatureLevels(t *testing.T) {
	r := versionRelay{api: func() (grpc.ClientConnInterface, error) { return versionConn{}, nil }}
	got, err := r.GetVersion(t.Context(), &berthv1.GetVersionRequest{})
	if err != nil || !proto.Equal(got, &berthv1.Version{FeatureLevel: 5, ClusterFeatureLevel: 4}) {
		t.Errorf("got %v, %v", got, err)
	}
}
