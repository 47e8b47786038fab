package runas

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestRevokerFollowsJobsUsersAndPools(t *testing.T) {
	for name, change := range map[string]func(*state.Tx){
		"a version that was admitted earlier": func(tx *state.Tx) {
			tx.PutJob(parseJob(t, `run_as_submitter: true unix_user { user_id: "a" uid: 4009 gid: 4001 }`))
		},
		"the user": func(tx *state.Tx) { tx.PutUser(user(4001, 4001)) },
		"the pool": func(tx *state.Tx) {
			changed := pool("default", "/data")
			changed.SpecRevision = 2
			tx.PutResource(changed)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			store, stops := newStore(func(tx *state.Tx) { tx.PutJob(parseJob(t, alice+` parameters {}`)) }), make(chan string, 4)
			backend := &rpc.Backend{Store: store, Log: slog.New(slog.DiscardHandler), Proposer: func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
				stops <- e.GetJobStopped().GetJob()
				return fsm.Result{}, nil
			}}
			go revoker(&feature.Host{Backend: backend}).Run(t.Context())
			if synctest.Wait(); len(stops) > 0 {
				t.Fatalf("%s: a valid job was stopped", name)
			}
			store.Update(2, time.Now(), change)
			if synctest.Wait(); len(stops) == 0 || <-stops != "j" {
				t.Errorf("%s: the job was not stopped", name)
			}
		})
	}
}
