package rbd

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
)

// fullDelay is how long a write may take before the slow ceph program checks for a full pool.
const fullDelay = time.Second

// write runs an rbd command that needs space. It fails if the pool is full, where Ceph would block the command.
func (b *Backend) write(ctx context.Context, args ...string) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	check := time.AfterFunc(fullDelay, func() {
		var pools []poolFlags
		if b.query(ctx, &pools, "ceph", "osd", "pool", "ls", "detail") != nil { // the command reports an unreachable cluster
			return
		}
		if err := checkNotFull(pools, b.cephPool); err != nil {
			cancel(err)
		}
	})
	defer check.Stop()
	return b.rbd(ctx, args...)
}

type poolFlags struct {
	Name  string `json:"pool_name"`
	Flags string `json:"flags_names"`
}

// checkNotFull returns an error if Ceph blocks writes to the named pool.
func checkNotFull(pools []poolFlags, name string) error {
	for _, p := range pools {
		switch flags := strings.Split(p.Flags, ","); {
		case p.Name != name:
		case slices.Contains(flags, "full_quota"):
			return storage.Full("Ceph blocks writes, because its quota for the pool is reached")
		case slices.Contains(flags, "full"):
			return storage.Full("Ceph blocks writes, because one of its disks is full")
		}
	}
	return nil
}
