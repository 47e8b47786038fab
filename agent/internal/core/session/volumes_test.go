package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type volumeServer struct{ berthv1.AgentServiceClient }

func (volumeServer) OpenVolume(context.Context, *berthv1.OpenVolumeRequest, ...grpc.CallOption) (*berthv1.VolumeAccess, error) {
	return &berthv1.VolumeAccess{}, nil
}

func TestOpenVolumeWaitsForTheFirstSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Client{established: make(chan struct{})}
		time.AfterFunc(20*time.Second, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.rpc = volumeServer{}
			close(c.established)
		})
		open := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
			defer cancel()
			_, err := c.OpenVolume(ctx, &berthv1.OpenVolumeRequest{})
			return err
		}
		if err := open(); !problem.Is(err, problem.Unavailable) {
			t.Errorf("without a session: %v", err)
		}
		if err := open(); err != nil {
			t.Errorf("with a session that starts during the call: %v", err)
		}
	})
}
