package server

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api"
)

func TestSingleUseTokenAdmitsOneOfConcurrentAgents(t *testing.T) {
	s := startSecuredServer(t, api.AuthEnforce, nil)
	until(t, "the feature level", func() bool { return s.store.View().FeatureLevel() == berthv1.FeatureLevel() })
	token := orPanic(s.rpc.CreateJoinToken(s.admin, &berthv1.CreateJoinTokenRequest{SingleUse: true})).GetSecret()
	var joined atomic.Int32
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if _, err := s.join(token, uuid.NewString()); err == nil {
				joined.Add(1)
			}
		})
	}
	if wg.Wait(); joined.Load() != 1 {
		t.Errorf("%d agents joined", joined.Load())
	}
	s.want(errorOf(s.rpc.CreateJoinToken(s.admin, &berthv1.CreateJoinTokenRequest{SingleUse: true, Role: "server"})), "only an agent token")
}
